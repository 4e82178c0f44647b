<!-- chrony, an NTP client and server. -->
<recipe>
  <zone name="chrony">
    <workload unit="chrony.service"/>
    <workload unit="chronyd.service"/>
    <workload unit="chronyd-restricted.service"/>
    <files private="/var/lib/chrony" write="/run/chrony /var/log/chrony"/>
  </zone>
  <allow from="chrony" to="outside" tcp="4460" udp="123"/>
  <allow from="chrony" to="default outside unbound" tcp="53" udp="53"/>
  <!-- logrotate runs chronyc, which binds a socket of its own for the answer. -->
  <allow from="default" to="chrony" unix="/run/chrony/chronyd.sock"/>
  <allow from="chrony" to="default" unix="/run/chrony/*"/>
  <allow from="chrony" kernel="set_time"/>
</recipe>
