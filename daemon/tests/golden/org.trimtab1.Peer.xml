  <interface name="org.trimtab1.Peer">
    <method name="Guests">
      <arg name="names" type="as" direction="out"/>
      <arg name="more" type="u" direction="out"/>
      <annotation name="org.gtk.GDBus.DocString" value="The guests that run there, which it is asked for now: their names, and how many more there are than fit into an answer. Errors: Failed (it did not answer)."/>
    </method>
    <property name="Address" type="s" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Where it takes frames: an IP address with a port."/>
    </property>
    <property name="Admission" type="s" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Whether it takes guests: open; cordoned: it takes none; evacuating: it also gives away those that it has."/>
    </property>
    <property name="Cpus" type="d" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="CPUs that it has for guests."/>
    </property>
    <property name="CpusWaiting" type="d" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="The part of it that they wait for."/>
    </property>
    <property name="CpusWanted" type="d" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="CPUs that its guests want, a mean over the last minutes, rounded to 0.01."/>
    </property>
    <property name="Id" type="s" access="read">
      <annotation name="org.freedesktop.DBus.Property.EmitsChangedSignal" value="const"/>
      <annotation name="org.gtk.GDBus.DocString" value="Its identity, drawn when it first joined a cluster."/>
    </property>
    <property name="MemoryFreeMib" type="t" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="What its guests leave of it."/>
    </property>
    <property name="MemoryMib" type="t" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Its memory."/>
    </property>
    <property name="Name" type="s" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Its host name."/>
    </property>
    <property name="OtherProtocol" type="u" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="The version of its protocol, if that differs from this host's. It takes no part then."/>
    </property>
    <property name="Reason" type="s" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Why it takes no guests; missing if no reason is known."/>
    </property>
    <property name="Version" type="s" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="The version of its trimtabd."/>
    </property>
    <annotation name="org.gtk.GDBus.DocString" value="Another host of the cluster that is alive. A property that it has not told, or does not know, is missing from GetAll; in a large cluster each host tells only some others."/>
  </interface>
