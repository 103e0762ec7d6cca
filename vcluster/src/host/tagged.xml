<!-- The filter of a node whose MAC begins with the tag of its cluster, $TAG. No node can use another MAC or address than its own. -->
<filter name='trimtab-tagged-1' chain='root'>
  <uuid>0f0c1d5e-7a41-4b8e-9c55-74726d746232</uuid>
  <filterref filter='trimtab-node-1'/>
  <rule action='accept' direction='out' priority='150'><ip srcipaddr='$IP' dstmacaddr='$TAG' dstmacmask='ff:ff:ff:ff:f0:00'/></rule>
  <rule action='accept' direction='in' priority='150'><ip dstipaddr='$IP' srcmacaddr='$TAG' srcmacmask='ff:ff:ff:ff:f0:00'/></rule>
</filter>
