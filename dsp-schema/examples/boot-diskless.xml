<?xml version="1.0" encoding="UTF-8"?>
<!-- A boot policy for nodes whose root filesystem is on NFS (docs/boot.md). Replace 192.0.2.20 with your file server.
     The rules also apply to the kernel's NFS client.
     The cluster's policy must allow the same traffic, or the node loses its root filesystem when it gets that policy. -->
<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
  <allow id="dhcp" from="default" to="outside" udp="67 547"/>
  <allow id="dhcp-answers" from="outside" to="default" udp="68 546"/>

  <!-- The port mapper, NFS, and mountd, whose port you must fix: `port=20048` under [mountd] in the server's /etc/nfs.conf. -->
  <allow id="root" from="default" to="192.0.2.20" tcp="111 2049 20048" udp="111 20048"/>
</DSP>
