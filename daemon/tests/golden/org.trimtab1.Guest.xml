  <interface name="org.trimtab1.Guest">
    <property name="Name" type="s" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Current name of the domain. A guest of Nova's is called PROJECT/NAME, and one of Proxmox's NUMBER/NAME."/>
    </property>
    <property name="Alias" type="s" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="The other name of such a guest: libvirt's name, or Proxmox's number. Missing for other guests."/>
    </property>
    <property name="Platform" type="s" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="The manager that owns it, or libvirt; missing until the guest has been read."/>
    </property>
    <property name="Untunable" type="as" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="The families that have no knob on its platform; missing unless it is tuned on the host instead of through libvirt."/>
    </property>
    <property name="Uuid" type="s" access="read">
      <annotation name="org.freedesktop.DBus.Property.EmitsChangedSignal" value="const"/>
      <annotation name="org.gtk.GDBus.DocString" value="UUID of the domain, which survives a rename."/>
    </property>
    <property name="State" type="s" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="running, paused or other; unknown until libvirt has told."/>
    </property>
    <property name="Pid" type="i" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Process ID of qemu; missing if unknown."/>
    </property>
    <property name="Vcpus" type="u" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Number of online vCPUs; missing until the guest has been sampled."/>
    </property>
    <property name="Weight" type="u" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Weight from a rule, else the domain's metadata, else its original CPU shares; 1024 by default."/>
    </property>
    <property name="Job" type="s" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="MPI job named by a rule or in the domain's metadata, if any."/>
    </property>
    <property name="JobState" type="s" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="One sentence on the hosts of that job and what is in force on them; without a job, on how to mark a guest that seems to run one."/>
    </property>
    <property name="CpuCores" type="d" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="CPU usage of all its threads, in CPUs, rounded to 0.01."/>
    </property>
    <property name="RunDelay" type="d" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Fraction of its runnable time spent waiting in a run queue, 0 to 1, rounded to 0.001. Missing while it needs less than 0.01 CPUs."/>
    </property>
    <property name="WaitPerSliceMs" type="d" access="read">
      <annotation name="org.freedesktop.DBus.Property.EmitsChangedSignal" value="false"/>
      <annotation name="org.gtk.GDBus.DocString" value="Its wait in a run queue before each time slice, in ms, rounded to 0.001: that of its vCPUs plus that of its other threads. It changes at every tick, even for an idle guest, so no signal announces it."/>
    </property>
    <property name="WaitP99Ms" type="d" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="The wait for CPUs that 99 of 100 requests to it do not exceed, in ms, rounded to 0.01; missing where it is not measured."/>
    </property>
    <property name="WaitCause" type="a{sv}" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="The other guest that had the CPU for the largest part of its waiting; missing if none had, or WaitP99Ms is 0 or missing. Keys: guest (s: UUID), guest_name (s), part (d: 0 to 1, rounded to 0.001)."/>
    </property>
    <property name="LatencyTargetMs" type="d" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="What WaitP99Ms should stay below, from a rule or else the domain's metadata; missing without a target."/>
    </property>
    <property name="ReadBytesPerSecond" type="d" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Bytes read per second from all disks, rounded to 1."/>
    </property>
    <property name="WriteBytesPerSecond" type="d" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Bytes written per second to all disks, rounded to 1."/>
    </property>
    <property name="ReceivedBytesPerSecond" type="d" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Bytes received per second by all network cards, rounded to 1."/>
    </property>
    <property name="SentBytesPerSecond" type="d" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Bytes sent per second by all network cards, rounded to 1."/>
    </property>
    <property name="Speed" type="d" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Estimated speed relative to running alone, 0 to 1, rounded to 0.001. Missing unless it is busy, and also where it cannot be known because the guest may be spinning."/>
    </property>
    <property name="Lost" type="a{sv}" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="The part of its speed that it loses to each resource, 0 to 1, rounded to 0.001; missing unless it is busy. Keys: cpu, quota, disk, memory, cache, network (all d). Waits can overlap, so the parts need not add up. Without Speed they are lower bounds."/>
    </property>
    <property name="Memory" type="a{sv}" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Its part of the host's memory; missing until it has been read. Keys (all t): resident_mib, working_set_mib (touched within a minute) and cold_mib (both missing where that is not measured), swapped_mib (missing on a host without swap)."/>
    </property>
    <property name="RemoteMemory" type="d" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="An estimate of the part of its memory that is on other NUMA nodes than its vCPUs, 0 to 1, rounded to 0.001. It is a lower bound if they are on several. Missing while the guest is idle, on a host with one node, and if its memory cannot be located."/>
    </property>
    <property name="SharedCores" type="d" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="An estimate of the part of its CPU time in which another thread ran on the same core, beyond what it would cause alone, 0 to 1, rounded to 0.001; missing unless it is busy."/>
    </property>
    <property name="Gain" type="a{sv}" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Its work under Trimtab relative to untouched, with failed trials and probation as cost; missing until a trial has measured it. Keys: mean (d: 0.1 is 10 % more), low and high (d: the 95 % confidence interval), all rounded to 0.001; since (x: its first trial, in ms since the Unix epoch), seconds (d: the time since then in which it worked and the daemon ran), range_only (b: true if mean is a guess, because its spinning was not measured; otherwise missing)."/>
    </property>
    <property name="Figure" type="a{sv}" access="read">
      <annotation name="org.freedesktop.DBus.Property.EmitsChangedSignal" value="false"/>
      <annotation name="org.gtk.GDBus.DocString" value="Its application's own figure; missing unless one is supplied. Keys, of which all but the first may be missing: source (s: a file, or trimtabctl figure), metric (s), work_per_s (d) or latency_s (d), problem (s: why it is ignored). Only Get and GetAll return it, and only to root and the group trimtab."/>
    </property>
    <property name="Bottleneck" type="s" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="What limits its speed: none, cpu, io-service, ..."/>
    </property>
    <property name="Profile" type="s" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Workload profile, under which Trimtab files what it learns."/>
    </property>
    <property name="Anomaly" type="s" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="A delay far above what is usual for this kind of workload, if any. The text completes a sentence that starts with the guest's name."/>
    </property>
    <property name="NotTuned" type="s" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Why the guest is excluded from tuning; missing if it can be tuned."/>
    </property>
    <property name="WhyNothing" type="s" access="read">
      <annotation name="org.freedesktop.DBus.Property.EmitsChangedSignal" value="false"/>
      <annotation name="org.gtk.GDBus.DocString" value="Why nothing is being done about the guest's bottleneck; missing if it has none or a trial is running. Computed on demand, so only Get and GetAll return it; GetManagedObjects and signals do not."/>
    </property>
    <property name="Knobs" type="a{ss}" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Knob values as last read from libvirt: a CPU list for affinities, otherwise a number."/>
    </property>
    <property name="Originals" type="a(sss)" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Knobs that Trimtab has changed: name, original value, and the value that Trimtab set last."/>
    </property>
    <property name="GoingBack" type="a{ss}" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Knobs that are being restored, each with its target: the original, or the value of an earlier decision. They are waiting for the guest or for a retry; NotTuned, Notes and the decision's outcome have details."/>
    </property>
    <annotation name="org.gtk.GDBus.DocString" value="One active libvirt domain. A property that the guest does not have is missing from GetAll; Get answers org.trimtab1.Error.NotFound for it, and PropertiesChanged lists it as invalidated when it disappears."/>
  </interface>
