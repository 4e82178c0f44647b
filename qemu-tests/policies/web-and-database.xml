<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" refusal="reject">
  <zone name="web" ScID="10">
    <workload unit="nginx.service"/>
    <workload unit="fcgiwrap.service"/>
    <files private="/var/lib/nginx" write="/var/log/nginx /run/nginx.pid" read="/var/www"/>
  </zone>
  <zone name="db" ScID="11">
    <workload unit="postgresql@*.service"/>
    <files private="/var/lib/postgresql" write="/run/postgresql /var/log/postgresql" read="/etc/postgresql /etc/ssl/private/ssl-cert-snakeoil.key"/>
  </zone>
  <allow from="outside default" to="web" tcp="80"/>
  <allow from="web" to="web" unix="/run/fcgiwrap.socket"/>
  <allow from="web" to="db" tcp="5432"/>
  <allow from="default" to="default outside"/>
  <allow from="outside" to="default" tcp="22" udp="68 546"/>
</DSP>
