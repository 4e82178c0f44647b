<?xml version="1.0" encoding="UTF-8"?>
<!-- The policy of the suite `services`. 10.77.0.3 is the name, DHCP and time server outside the cluster. -->
<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" default="deny" files="audit" refusal="reject">
  <!-- The tests run clients in these two. -->
  <zone name="client" ScID="10" files="open"/>
  <zone name="intruder" ScID="11" files="confined"/>

  <!-- Debian's services. -->
  <zone name="web" ScID="20"><workload unit="nginx.service"/></zone>
  <zone name="cgi" ScID="21"><workload unit="fcgiwrap.service"/></zone>
  <zone name="balancer" ScID="22"><workload unit="haproxy.service"/></zone>
  <zone name="exporter" ScID="23"><workload unit="prometheus-node-exporter.service"/></zone>
  <zone name="calendar" ScID="24"><workload unit="radicale.service"/></zone>
  <zone name="broker" ScID="25"><workload unit="mosquitto.service"/></zone>
  <zone name="db" ScID="26" nodes="2"><workload unit="postgresql@*.service"/></zone>
  <zone name="redis" ScID="27"><workload unit="redis-server.service"/></zone>
  <zone name="memcached" ScID="28"><workload unit="memcached.service"/></zone>
  <zone name="resolver" ScID="29"><workload unit="unbound.service"/></zone>
  <zone name="time" ScID="30"><workload unit="chrony.service"/></zone>
  <zone name="mirror" ScID="31"><workload unit="rsync.service"/></zone>
  <zone name="queue" ScID="32"><workload unit="beanstalkd.service"/></zone>
  <zone name="pages" ScID="33"><workload unit="micro-httpd@*.service"/></zone>
  <zone name="uuids" ScID="34"><workload unit="uuidd.service"/></zone>

  <!-- An administrator's own units: one zone for each kind of unit and of selector. -->
  <zone name="dynamic-user" ScID="41"><workload unit="dynamic-user.service"/></zone>
  <zone name="private-users" ScID="42"><workload unit="private-users.service"/></zone>
  <zone name="root-directory" ScID="43"><workload unit="root-directory.service"/></zone>
  <zone name="no-new-privileges" ScID="44"><workload unit="no-new-privileges.service"/></zone>
  <zone name="site" ScID="45"><workload unit="site@8005.service"/></zone>
  <zone name="by-user" ScID="46"><workload user="900"/></zone>
  <zone name="by-cgroup" ScID="47"><workload cgroup="/batch.slice"/></zone>
  <zone name="by-path" ScID="48"><workload path="/usr/local/libexec/httpd"/></zone>
  <zone name="by-script" ScID="49"><workload path="/usr/local/bin/serve"/></zone>
  <zone name="report" ScID="50"><workload unit="report.service"/><files private="/srv/ledger"/></zone>

  <allow from="client balancer report" to="web" tcp="80"/>
  <allow from="client web" to="cgi" unix="/run/fcgiwrap.socket"/>
  <allow from="client 10.77.0.3" to="balancer" tcp="8080"/>
  <allow from="client" to="exporter" tcp="9100"/>
  <allow from="client" to="calendar" tcp="5232"/>
  <allow from="client" to="broker" tcp="1883"/>
  <allow from="client cgi" to="db" tcp="5432"/>
  <allow from="client" to="redis" tcp="6379"/>
  <allow from="client" to="memcached" tcp="11211"/>
  <allow from="client" to="time" udp="123"/>
  <allow from="client" to="mirror" tcp="873"/>
  <allow from="client" to="queue" tcp="11300"/>
  <allow from="client" to="pages" tcp="80"/>
  <allow from="client" to="uuids" unix="/run/uuidd/request"/>
  <allow from="client" to="dynamic-user private-users root-directory no-new-privileges site by-user by-cgroup by-path by-script"
         tcp="8001-8009"/>
  <allow from="exporter" to="default" unix="/run/dbus/system_bus_socket" accept="way-out: its systemd collector"/>
  <allow from="default" to="time" unix="/run/chrony/chronyd.sock" comment="logrotate runs chronyc"/>
  <allow from="time" to="default" unix="/run/chrony/*"/>
  <allow id="metrics" from="client" to="default" tcp="7432"/>

  <allow id="dns" from="client default" to="resolver" udp="53" tcp="53"/>
  <allow id="upstream-dns" from="resolver balancer default" to="10.77.0.3" udp="53" tcp="53"/>
  <allow id="ntp" from="time" to="10.77.0.3" udp="123"/>
  <allow id="ssh" from="10.77.0.3" to="default" tcp="22"/>
  <allow id="dhcp" from="default" to="10.77.0.3 255.255.255.255" udp="67"/>
  <allow id="dhcp-answers" from="10.77.0.3" to="default" udp="68"/>
  <allow id="dhcpv6" from="default" to="ff02::1:2" udp="547"/>
  <allow id="dhcpv6-answers" from="fe80::/10" to="default" udp="546"/>
  <allow from="default" to="default"/>

  <rules>
    <system_permission><source_ScID>time</source_ScID><grant>set_time</grant></system_permission>
  </rules>
  <!-- Both try to reach files from a namespace of their own. -->
  <allow from="intruder report" kernel="user_namespaces autoload"/>
</DSP>
