  <interface name="org.trimtab1.Cluster">
    <method name="Init">
      <arg name="address" type="s" direction="in"/>
      <arg name="text" type="s" direction="out"/>
      <annotation name="org.gtk.GDBus.DocString" value="Make this host a cluster of its own, which others can join. address: where they reach this host, an IP address with a port. Errors: InvalidArgs, Conflict, Failed, NotAuthorized."/>
    </method>
    <method name="Join">
      <arg name="to" type="s" direction="in"/>
      <arg name="address" type="s" direction="in"/>
      <arg name="keys" type="s" direction="in"/>
      <arg name="text" type="s" direction="out"/>
      <annotation name="org.gtk.GDBus.DocString" value="Enter a cluster. to: where one of its hosts is; address: where the others reach this host; both an IP address with a port. keys: text of the cluster's key file. Errors: InvalidArgs, Conflict, Failed, NotAuthorized."/>
    </method>
    <method name="Leave">
      <arg name="text" type="s" direction="out"/>
      <annotation name="org.gtk.GDBus.DocString" value="Leave the cluster, and forget its key. Errors: Conflict, Failed, NotAuthorized."/>
    </method>
    <method name="RotateKey">
      <arg name="keys" type="s" direction="in"/>
      <arg name="text" type="s" direction="out"/>
      <annotation name="org.gtk.GDBus.DocString" value="One step of a change of the key: make the next one; take it, on the other hosts, from the text of the first one's key file; begin to use it. keys: empty, that text, &quot;use&quot;, or &quot;cut-off&quot;: use it even if other hosts do not have it. Errors: InvalidArgs, Conflict, Failed, NotAuthorized."/>
    </method>
    <method name="Plan">
      <arg name="plan" type="a{sv}" direction="out"/>
      <annotation name="org.gtk.GDBus.DocString" value="Which guests of this host should run on another one, made every 10 s. Keys: moves (aa{sv}, with guest, to and why (s), gain_cores (d: waiting that both hosts' guests are rid of), predicted_s (d: duration of the copy), predicted_downtime_ms (d)), stays (a(ss): name of each guest that stays, and why), why (s: why there is nothing to do, missing where there is)."/>
    </method>
    <method name="Moves">
      <arg name="filter" type="a{sv}" direction="in"/>
      <arg name="moves" type="aa{sv}" direction="out"/>
      <annotation name="org.gtk.GDBus.DocString" value="Guests on their way between this host and others, then past moves from the journal, newest first. Filter keys as of Decisions of the manager. Keys: id (s: the same on both hosts), guest, from and to (s: names), why (s, missing where this host does not know it), state (s: where it is, or how it ended), began (x: milliseconds since the Unix epoch), seconds (d: how long it took, missing while it is under way), expected_s (d), downtime_s (d: how long the guest stood still; only its source knows), expected_downtime_s (d). Errors: InvalidArgs, Failed."/>
    </method>
    <method name="Admit">
      <arg name="admission" type="s" direction="in"/>
      <arg name="text" type="s" direction="out"/>
      <annotation name="org.gtk.GDBus.DocString" value="Take guests, or not, until told otherwise. admission: open; cordoned: take none; evacuating: also give away those that are here, whatever the mode. Errors: InvalidArgs, Conflict, Failed, NotAuthorized."/>
    </method>
    <method name="AdmitBecause">
      <arg name="admission" type="s" direction="in"/>
      <arg name="reason" type="s" direction="in"/>
      <arg name="text" type="s" direction="out"/>
      <annotation name="org.gtk.GDBus.DocString" value="Like Admit, with a reason that this host and the others show. It never ends an evacuation, so a script may repeat it. admission: cordoned or evacuating. reason: one line of at most 200 bytes. Errors: InvalidArgs, Conflict, Failed, NotAuthorized."/>
    </method>
    <method name="Evacuation">
      <arg name="evacuation" type="a{sv}" direction="out"/>
      <annotation name="org.gtk.GDBus.DocString" value="The progress of this host's evacuation. Keys: ended (b: every guest has left, or the remaining ones cannot be moved for now; the daemon keeps trying), remaining (a(ss): each guest that has not left, and why), error (s: why that list may be incomplete, else missing), moving (s: the migration in progress, if any), left_behind (as: once it has ended, the guests that are shut off or saved, and the old copies of disks). Errors: Conflict (this host is not being evacuated)."/>
    </method>
    <method name="Cancel">
      <arg name="guest" type="s" direction="in"/>
      <arg name="ids" type="as" direction="out"/>
      <annotation name="org.gtk.GDBus.DocString" value="Stop a move to or from this host, so that its guest stays on the source. guest: its name or UUID; empty for all moves. Answers at once, with the ids of the moves; Moves tells how they end, since one that is being handed over cannot be stopped any more. Errors: NotFound, NotAuthorized."/>
    </method>
    <method name="Adopt">
      <arg name="guest" type="s" direction="in"/>
      <arg name="text" type="s" direction="out"/>
      <annotation name="org.gtk.GDBus.DocString" value="Have a guest go on here whose move waits for a host that is off for good. guest: its name. Errors: NotFound, Conflict, NotAuthorized."/>
    </method>
    <method name="TestPower">
      <arg name="text" type="s" direction="out"/>
      <annotation name="org.gtk.GDBus.DocString" value="Empty this host, switch it off and have the others wake it, within the next hour. Needs org.trimtab1.cluster. Errors: Conflict, NotAuthorized."/>
    </method>
    <method name="Wake">
      <arg name="host" type="s" direction="in"/>
      <arg name="text" type="s" direction="out"/>
      <annotation name="org.gtk.GDBus.DocString" value="Wake the host of this name, which then stays on for a day. Needs org.trimtab1.cluster. Errors: NotFound, Conflict, NotAuthorized."/>
    </method>
    <method name="Forget">
      <arg name="host" type="s" direction="in"/>
      <arg name="text" type="s" direction="out"/>
      <annotation name="org.gtk.GDBus.DocString" value="Have all hosts forget the one of this name, which is off. Needs org.trimtab1.cluster. Errors: NotFound, Conflict, NotAuthorized."/>
    </method>
    <method name="WakeFor">
      <arg name="cores" type="d" direction="in"/>
      <arg name="memory_mib" type="t" direction="in"/>
      <arg name="count" type="u" direction="in"/>
      <arg name="text" type="s" direction="out"/>
      <annotation name="org.gtk.GDBus.DocString" value="Wake enough hosts for count new guests of this size, besides those that are waking. Needs org.trimtab1.orders. Errors: InvalidArgs, Conflict (they would not fit), NotAuthorized."/>
    </method>
    <signal name="MovesChanged">
      <annotation name="org.gtk.GDBus.DocString" value="Guests have begun or ended to move, or got further: see Moves."/>
    </signal>
    <method name="Place">
      <arg name="cores" type="d" direction="in"/>
      <arg name="memory_mib" type="t" direction="in"/>
      <arg name="plan" type="a{sv}" direction="out"/>
      <annotation name="org.gtk.GDBus.DocString" value="Where a new guest should start that will keep so many CPUs busy and have so much memory; keys as of Plan. Errors: InvalidArgs, Conflict."/>
    </method>
    <property name="Address" type="s" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Where the others reach this host; missing where it is alone."/>
    </property>
    <property name="Admission" type="s" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Whether this host takes guests: open, cordoned or evacuating."/>
    </property>
    <property name="CopyLimit" type="u" access="read">
      <annotation name="org.freedesktop.DBus.Property.EmitsChangedSignal" value="false"/>
      <annotation name="org.gtk.GDBus.DocString" value="The rate that a copy may use beside the jobs of this host, in MiB/s; 0 while none needs its link."/>
    </property>
    <property name="LatestSign" type="x" access="read">
      <annotation name="org.freedesktop.DBus.Property.EmitsChangedSignal" value="false"/>
      <annotation name="org.gtk.GDBus.DocString" value="When this host's latest sign of failing hardware began, in ms since the Unix epoch; 0 if it has none."/>
    </property>
    <property name="Reason" type="s" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="Why this host takes no guests; missing if no reason is known."/>
    </property>
    <property name="State" type="s" access="read">
      <annotation name="org.gtk.GDBus.DocString" value="alone, ok, or why the other hosts cannot be reached."/>
    </property>
    <annotation name="org.gtk.GDBus.DocString" value="The hosts that know of each other. Each other one that is alive is an object below this one. Init, Join, Leave and RotateKey need org.trimtab1.cluster, Admit, AdmitBecause and Cancel org.trimtab1.evacuate and Adopt org.trimtab1.adopt; all but Cancel answer with what was done and what is to be done next, for people."/>
  </interface>
