# Alerts on what trimtabd senses. Tried with: promtool test rules docs/monitoring/alerts-test.yml
groups:
  - name: trimtab
    rules:
      - alert: TrimtabStandsStill
        # Where the daemon is gone, so are its metrics: the scrape fails.
        # A host that is off on purpose is recognised by the first label of its name, so scrape hosts by name.
        expr: |
          label_replace(rate(trimtab_ticks_total[5m]) == 0 or up{job="trimtab"} == 0, "short", "$1", "instance", "([^.:]+).*")
          unless on (short) label_replace(trimtab_cluster_host_off, "short", "$1", "host", "([^.]+).*")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "trimtabd on {{ $labels.instance }} senses nothing"
          description: "Look at: systemctl status trimtabd; journalctl -u trimtabd"
      - alert: TrimtabWithoutLibvirt
        expr: trimtab_libvirt_connected == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "libvirt on {{ $labels.instance }} does not answer trimtabd"
          description: "No knob is turned or put back until it does. Look at: trimtabctl status"
      - alert: GuestWaitsForCpu
        # The few wake-ups of an idle guest say nothing: only one that wants a fifth of a core counts.
        expr: |
          trimtab_guest_run_delay_ratio * on (instance, guest) group_left (name) trimtab_guest_info > 0.3
          and on (instance, guest) trimtab_guest_cpu_cores / (1 - trimtab_guest_run_delay_ratio) > 0.2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} waits for a CPU during {{ $value | humanizePercentage }} of the time in which it wants one"
          description: "Its host is over-committed. Look at: trimtabctl guest {{ $labels.name }}"
      - alert: GuestMissesLatencyTarget
        expr: |
          (trimtab_guest_wait_p99_seconds > trimtab_guest_latency_target_seconds)
          * on (instance, guest) group_left (name) trimtab_guest_info
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} misses its latency target: the p99 of its waiting is {{ $value | humanizeDuration }}"
          description: "To see who causes that: trimtabctl guest {{ $labels.name }}"
      - alert: GuestThrottled
        expr: trimtab_guest_throttled_cores * on (instance, guest) group_left (name) trimtab_guest_info > 0.2
        for: 15m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.name }} is kept back by its own CPU quota"
          description: "Look at: virsh schedinfo {{ $labels.name }}"
      - alert: HostShortOfMemory
        expr: trimtab_host_memory_available_bytes / trimtab_host_memory_total_bytes < 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its memory left"
          description: "Its guests may be killed or swapped out."
      - alert: HostPartFailing
        expr: trimtab_health_sign == 1
        labels: {severity: '{{ if eq $labels.severity "strong" }}critical{{ else }}warning{{ end }}'}
        annotations:
          summary: "{{ $labels.part }} of {{ $labels.instance }} is failing ({{ $labels.kind }})"
          description: "Look at: trimtabctl status. After the repair: trimtabctl uncordon"
      - alert: HostDoesNotWake
        expr: count by (host) (trimtab_cluster_host_off{state="does not wake"})
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.host }} was switched off to save power, and does not wake"
          description: "Start it by hand, or try again: trimtabctl power wake {{ $labels.host }}"
