<!-- keepalived, which moves addresses between machines with VRRP. -->
<recipe>
  <note>Its check and notify scripts run in this zone, so cause a failover before you run `learn`.</note>
  <note>A script that uses pidof, pgrep or killall sees no other zone's process. Check the service's port instead.</note>
  <note>For a virtual_server, list ip_vs in /etc/modules-load.d. Do not grant load_module, which is a way out of the zone.</note>
  <zone name="keepalived">
    <workload unit="keepalived.service"/>
    <files write="/run/bfd.pid /run/checkers.pid /run/keepalived /run/keepalived.pid /run/keepalived.reload /run/vrrp.pid"/>
    <!-- It gives a name to the protocol number that marks its addresses. -->
    <files write="/etc/iproute2/rt_addrprotos.d"/>
  </zone>
  <allow from="keepalived" to="keepalived outside" protocols="vrrp"/>
  <allow from="keepalived" to="default outside unbound" tcp="53" udp="53"/>
  <allow from="keepalived" kernel="net_admin"/>
</recipe>
