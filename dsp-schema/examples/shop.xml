<?xml version="1.0" encoding="UTF-8"?>
<!-- A web server and its database, as Debian ships them, on any nodes. -->
<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
  <zone name="web" ScID="10">
    <workload unit="nginx.service"/>
    <files private="/var/lib/nginx" write="/var/log/nginx /run/nginx.pid" read="/var/www"/>
  </zone>
  <zone name="db" ScID="20">
    <workload unit="postgresql@*.service"/>
    <files private="/var/lib/postgresql" write="/run/postgresql /var/log/postgresql" read="/etc/postgresql /etc/ssl/private/ssl-cert-snakeoil.key"/>
  </zone>

  <allow id="customers" from="outside" to="web" tcp="80 443"/>
  <allow id="queries" from="web" to="db" tcp="5432"/>

  <allow id="system" from="default" to="default outside"/>
  <allow id="ssh" from="outside" to="default" tcp="22"/>
</DSP>
