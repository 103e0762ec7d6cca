<domain type='kvm'>
  <metadata>
    <guest xmlns="urn:trimtab:guest:1"><job>job-0a1b2c3d</job><stay because='another host is being prepared for it' pending='yes'/></guest>
    <held xmlns="urn:trimtab:held:1" cpu-groups="v1">
      <knob name="cpu.nice" original="0" set="-5"/>
      <knob name="cpu.quota" original="-1" set="50000"/>
      <knob name="cpu.shares" original="1024" set="4096" restore-to="2048"/>
      <knob name="emulator.affinity" original="cpus:0-1" set="cpus:1"/>
      <knob name="iothread1.affinity" original="cpus:all" set="cpus:2-3"/>
      <knob name="memory.kib" original="2097152" set="1048576"/>
      <knob name="vcpu0.affinity" original="cpus:all" set="cpus:0"/>
      <knob name="vcpus.online" original="2" set="4"/>
      <knob name="vda.bytes_per_s" original="0" set="20000000"/>
      <knob name="vda.requests_per_s" original="0" set="1000"/>
      <override family="disk" time="1766000000000">vdb.bytes_per_s was set to 5 by somebody else</override>
    </held>
  </metadata>
</domain>
