  <interface name="org.trimtab1.Orders">
    <method name="Send">
      <arg name="host" type="s" direction="in"/>
      <arg name="order" type="ay" direction="in"/>
      <arg name="answer" type="ay" direction="out"/>
      <annotation name="org.gtk.GDBus.DocString" value="Give the service on another host an order, and get its answer. host: identity of the peer. Errors: InvalidArgs, Conflict (it runs another version), Failed (it is not there, or did not answer), NotAuthorized."/>
    </method>
    <method name="Members">
      <arg name="address" type="s" direction="out"/>
      <arg name="peers" type="aa{sv}" direction="out"/>
      <annotation name="org.gtk.GDBus.DocString" value="Where the others reach this host (empty if it is alone), and the other hosts, with the properties of org.trimtab1.Peer that say where they are and what room they have. Errors: NotAuthorized."/>
    </method>
    <method name="Crowded">
      <arg name="guests" type="a(sdd)" direction="out"/>
      <annotation name="org.gtk.GDBus.DocString" value="The guests that wait for CPUs, and that balancing would move if they did not have to stay. Each has its name, the share of its time that it waits, and the seconds that its move would take. Errors: NotAuthorized."/>
    </method>
    <method name="Next">
      <arg name="number" type="u" direction="out"/>
      <arg name="order" type="ay" direction="out"/>
      <annotation name="org.gtk.GDBus.DocString" value="Wait for an order from another host: its number, and what it says. Errors: Failed (none came within a minute), NotAuthorized."/>
    </method>
    <method name="Answer">
      <arg name="number" type="u" direction="in"/>
      <arg name="answer" type="ay" direction="in"/>
      <annotation name="org.gtk.GDBus.DocString" value="Answer an order. Errors: NotAuthorized."/>
    </method>
    <method name="Reserve">
      <arg name="name" type="s" direction="in"/>
      <arg name="cores" type="d" direction="in"/>
      <arg name="memory_mib" type="t" direction="in"/>
      <annotation name="org.gtk.GDBus.DocString" value="Keep room on this host for 10 s, or longer if asked again. name: any word for it; cores: what the guests will keep busy. Errors: NotFound (this host is in no cluster), Conflict (there is no room), NotAuthorized."/>
    </method>
    <method name="MakeRoom">
      <arg name="host" type="s" direction="in"/>
      <arg name="guest" type="(sdt)" direction="in"/>
      <arg name="commit" type="b" direction="in"/>
      <arg name="mib" type="t" direction="out"/>
      <annotation name="org.gtk.GDBus.DocString" value="Ask how many MiB a host has to migrate so that one more guest of this size fits. host: the peer's id, or empty for this host. With commit it makes the room: repeat the call at least every 30 s, with the same name, until it returns 0. guest: name, busy cores, MiB. Errors: InvalidArgs, Conflict (it cannot make room), Failed (it did not answer), NotAuthorized."/>
    </method>
    <method name="Release">
      <arg name="name" type="s" direction="in"/>
      <annotation name="org.gtk.GDBus.DocString" value="The room is not needed any more, or the guests are there. Errors: NotAuthorized."/>
    </method>
    <annotation name="org.gtk.GDBus.DocString" value="For other services of Trimtab, which give each other orders between hosts and need room for guests of theirs. All methods need org.trimtab1.orders. This object is also on the bus name org.trimtab1.orders, where no user's call comes between."/>
  </interface>
