<?xml version="1.0" encoding="UTF-8"?>
<!-- The cluster's policy in the suite `boot`. Its first version also allows the ports that the boot policy forbids. -->
<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
  <zone name="answer" ScID="10"><workload unit="answer.service"/></zone>
  <zone name="client" ScID="20"><workload user="901"/></zone>
  <zone name="other" ScID="21"><workload user="902"/></zone>
  <zone name="early" ScID="30"><workload user="900"/></zone>
  <allow from="client" to="answer" udp="7010"/>
  <allow from="default" to="outside" udp="7001"/>
  <allow from="early" to="outside" udp="7003"/>
</DSP>
