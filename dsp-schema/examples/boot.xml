<?xml version="1.0" encoding="UTF-8"?>
<!-- A boot policy (docs/boot.md): what a node may do from its initramfs until it has the cluster's policy.
     Every process but the manager is in `default`. The manager needs no rule. Whatever no rule allows is denied. -->
<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
  <!-- A node without a usable stored policy needs an address to reach a server. Remove these if addresses are static. -->
  <allow id="dhcp" from="default" to="outside" udp="67 547"/>
  <allow id="dhcp-answers" from="outside" to="default" udp="68 546"/>

  <!-- To repair a node without its console, allow SSH from the administrators' network:
  <allow id="ssh" from="192.0.2.128/25" to="default" tcp="22"/>
  -->

  <!-- If the servers have names, and a local resolver such as systemd-resolved looks them up:
  <allow id="dns" from="default" to="192.0.2.53" udp="53" tcp="53"/>
  -->
</DSP>
