<?xml version="1.0" encoding="UTF-8"?>
<!-- The policy of the suite `docker`. 10.77.0.3 and fd77::3 are a machine outside the cluster. -->
<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" default="deny" refusal="reject">
  <zone name="app" ScID="10"><workload container="app*"/><files write="/run/jobs"/></zone>
  <zone name="intruder" ScID="11"><workload container="intruder*"/><files write="/run/jobs"/></zone>
  <!-- A container and a service of the machine. Without `user`, this would also select runc, which runs in the container's cgroup. -->
  <zone name="db" ScID="20"><workload cgroup="/db.slice" user="65534"/></zone>

  <allow id="queries" from="app" to="db" tcp="5432" udp="5432"/>
  <allow id="names" from="app" to="default" udp="53" tcp="53"/>
  <allow id="upstream" from="app" to="10.77.0.3 fd77::3" tcp="5432" udp="5432"/>
  <allow id="customers" from="10.77.0.3 fd77::3" to="db" tcp="5432" udp="5432"/>
  <allow id="system" from="default" to="default outside"/>
  <allow id="ssh" from="outside" to="default" tcp="22"/>
</DSP>
