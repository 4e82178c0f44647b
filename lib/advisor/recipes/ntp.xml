<!-- The NTP clients and servers other than chrony. -->
<recipe>
  <zone name="ntp">
    <workload unit="ntp.service"/>
    <workload unit="ntpd.service"/>
    <workload unit="ntpsec.service"/>
    <workload unit="openntpd.service"/>
  </zone>
  <allow from="ntp" to="outside" udp="123"/>
  <allow from="ntp" to="default outside unbound" tcp="53" udp="53"/>
  <allow from="ntp" kernel="set_time"/>
</recipe>
