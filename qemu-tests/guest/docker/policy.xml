<?xml version="1.0" encoding="UTF-8"?>
<!-- The policy of the suite `docker`. 10.77.0.3 and fd77::3 are a machine outside the cluster. -->
<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" default="deny" refusal="reject">
  <!-- Without `user`, these would also select runc, which executes itself as root in the container's cgroup. -->
  <zone name="app" ScID="10"><workload cgroup="/app.slice" user="65534"/></zone>
  <zone name="intruder" ScID="11"><workload cgroup="/intruder.slice" user="65534"/></zone>
  <zone name="db" ScID="20"><workload cgroup="/db.slice" user="65534"/></zone>

  <allow id="queries" from="app" to="db" tcp="5432" udp="5432"/>
  <allow id="names" from="app" to="default" udp="32768-60999" comment="Docker's resolver listens on a random port"/>
  <allow id="upstream" from="app" to="10.77.0.3 fd77::3" tcp="5432" udp="5432"/>
  <allow id="customers" from="10.77.0.3 fd77::3" to="db" tcp="5432" udp="5432"/>
  <allow id="system" from="default" to="default outside"/>
  <allow id="ssh" from="outside" to="default" tcp="22"/>

  <!-- `docker exec` opens the namespaces of the container's first process. -->
  <rules>
    <process_permission><source_ScID>default</source_ScID><target_ScID>app</target_ScID><grant>trace</grant></process_permission>
    <process_permission><source_ScID>default</source_ScID><target_ScID>intruder</target_ScID><grant>trace</grant></process_permission>
  </rules>
</DSP>
