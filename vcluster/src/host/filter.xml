<!-- The network filter of every node (libvirt's formatnwfilter). A node's own XML has the values, and takes them along when it moves or
     is saved: $IP is its address, and the pairs of $NET and $PREFIX are what it may reach.
     Running and parked nodes refer to this by name, so a change of the variables needs a new name and UUID.
     Only rules for ebtables: those for iptables have no effect, and give no error, unless the host has loaded br_netfilter. -->
<filter name='trimtab-node-1' chain='root'>
  <uuid>0f0c1d5e-7a41-4b8e-9c55-74726d746231</uuid>
  <rule action='drop' direction='out' priority='100'><mac match='no' srcmacaddr='$MAC'/></rule>
  <rule action='accept' direction='out' priority='200'><ip srcipaddr='$IP' dstipaddr='$NET[@1]' dstipmask='$PREFIX[@1]'/></rule>
  <rule action='accept' direction='in' priority='200'><ip dstipaddr='$IP' srcipaddr='$NET[@1]' srcipmask='$PREFIX[@1]'/></rule>
  <rule action='accept' direction='out' priority='300'><arp arpsrcmacaddr='$MAC' arpsrcipaddr='$IP'/></rule>
  <rule action='accept' direction='in' priority='300'><mac protocolid='arp'/></rule>
  <!-- With this qemu tells the switches that a node has moved. -->
  <rule action='accept' direction='out' priority='400'><rarp opcode='Request_Reverse' arpsrcmacaddr='$MAC'/></rule>
  <rule action='drop' direction='inout' priority='1000'/>
</filter>
