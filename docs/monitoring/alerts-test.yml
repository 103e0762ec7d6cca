# promtool test rules docs/monitoring/alerts-test.yml: each alert fires when it should, and not on a healthy host.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'trimtab_ticks_total{instance="sick"}', values: "100x30"}
      - {series: 'trimtab_ticks_total{instance="well"}', values: "0+60x30"}
      - {series: 'trimtab_libvirt_connected{instance="sick"}', values: "0x30"}
      - {series: 'trimtab_libvirt_connected{instance="well"}', values: "1x30"}
      - {series: 'trimtab_guest_info{instance="sick",guest="u1",name="db1"}', values: "1x30"}
      - {series: 'trimtab_guest_info{instance="well",guest="u2",name="db2"}', values: "1x30"}
      - {series: 'up{job="trimtab",instance="gone"}', values: "0x30"}
      - {series: 'up{job="trimtab",instance="well"}', values: "1x30"}
      - {series: 'trimtab_guest_info{instance="well",guest="u3",name="idle"}', values: "1x30"}
      - {series: 'trimtab_guest_run_delay_ratio{instance="well",guest="u3"}', values: "0.8x30"}
      - {series: 'trimtab_guest_cpu_cores{instance="well",guest="u3"}', values: "0.01x30"}
      - {series: 'trimtab_guest_cpu_cores{instance="well",guest="u2"}', values: "0.9x30"}
      - {series: 'trimtab_guest_cpu_cores{instance="sick",guest="u1"}', values: "0.9x30"}
      - {series: 'trimtab_guest_run_delay_ratio{instance="sick",guest="u1"}', values: "0.5x30"}
      - {series: 'trimtab_guest_run_delay_ratio{instance="well",guest="u2"}', values: "0.1x30"}
      - {series: 'trimtab_guest_wait_p99_seconds{instance="sick",guest="u1"}', values: "0.03x30"}
      - {series: 'trimtab_guest_latency_target_seconds{instance="sick",guest="u1"}', values: "0.005x30"}
      - {series: 'trimtab_guest_wait_p99_seconds{instance="well",guest="u2"}', values: "0.003x30"}
      - {series: 'trimtab_guest_latency_target_seconds{instance="well",guest="u2"}', values: "0.005x30"}
      - {series: 'trimtab_guest_wait_p99_seconds{instance="well",guest="u3"}', values: "0.03x30"}
      - {series: 'trimtab_guest_throttled_cores{instance="sick",guest="u1"}', values: "0.5x30"}
      - {series: 'trimtab_guest_throttled_cores{instance="well",guest="u2"}', values: "0x30"}
      - {series: 'trimtab_host_memory_available_bytes{instance="sick"}', values: "1x30"}
      - {series: 'trimtab_host_memory_total_bytes{instance="sick"}', values: "100x30"}
      - {series: 'trimtab_host_memory_available_bytes{instance="well"}', values: "50x30"}
      - {series: 'trimtab_host_memory_total_bytes{instance="well"}', values: "100x30"}
      - {series: 'trimtab_health_sign{instance="sick",part="DIMM A1",severity="strong"}', values: "1x30"}
      - {series: 'trimtab_health_sign{instance="well",part="port eno1",severity="weak"}', values: "0x30"}
      - {series: 'up{job="trimtab",instance="asleep:9759"}', values: "0x30"}
      - {series: 'trimtab_cluster_host_off{instance="well",host="asleep.example.org",state="off"}', values: "1x30"}
      - {series: 'trimtab_cluster_host_off{instance="well",host="stuck",state="does not wake"}', values: "1x30"}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="TrimtabStandsStill", instance="sick"}', value: 1}
          - {labels: '{alertname="TrimtabStandsStill", instance="gone"}', value: 1}
          - {labels: '{alertname="TrimtabWithoutLibvirt", instance="sick"}', value: 1}
          - {labels: '{alertname="GuestWaitsForCpu", instance="sick"}', value: 1}
          - {labels: '{alertname="GuestMissesLatencyTarget", instance="sick"}', value: 1}
          - {labels: '{alertname="GuestThrottled", instance="sick"}', value: 1}
          - {labels: '{alertname="HostShortOfMemory", instance="sick"}', value: 1}
          - {labels: '{alertname="HostPartFailing", instance="sick"}', value: 1}
          - {labels: '{alertname="HostDoesNotWake"}', value: 1}
