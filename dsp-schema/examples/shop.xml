<?xml version="1.0" encoding="UTF-8"?>
<!-- A web server and its database, as Debian ships them, on any nodes. -->
<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
  <zone name="web" ScID="10"><workload unit="nginx.service"/></zone>
  <zone name="db" ScID="20"><workload unit="postgresql@*.service"/></zone>

  <allow id="customers" from="outside" to="web" tcp="80 443"/>
  <allow id="queries" from="web" to="db" tcp="5432"/>

  <allow id="system" from="default" to="default outside"/>
  <allow id="ssh" from="outside" to="default" tcp="22"/>
</DSP>
