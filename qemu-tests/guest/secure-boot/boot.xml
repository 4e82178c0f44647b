<?xml version="1.0" encoding="UTF-8"?>
<!-- The boot policy of the suite `boot`. It allows two of the early sender's four ports. -->
<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
  <zone name="early" ScID="30"><workload user="900"/></zone>
  <allow from="default" to="outside" udp="7001"/>
  <allow from="early" to="outside" udp="7003"/>
</DSP>
