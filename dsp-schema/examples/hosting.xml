<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" refusal="reject">
  <accounts name="customers" users="2000-9999" ScID="102000">
    <files own="/home /srv/www /run/user /run/php /var/spool/cron/crontabs" execute="/home"
           read="/run/systemd/users" write="/var/spool/postfix/maildrop"/>
  </accounts>
  <zone name="web" ScID="10"><workload unit="nginx.service"/><files private="/var/lib/nginx" write="/run/nginx.pid /var/log/nginx" read="/srv/www"
    accept="foreign-data: it serves their sites"/></zone>
  <zone name="db" ScID="20"><workload unit="mariadb.service"/><files private="/var/lib/mysql" write="/run/mysqld /var/log/mysql" read="/etc/mysql"/></zone>
  <allow id="system" from="default" to="default outside"/>
  <allow id="logins" from="outside" to="default" tcp="22" udp="68 546"/>
  <allow id="visitors" from="default outside" to="web" tcp="80"/>
  <allow id="sites" from="web" to="customers" unix="/run/php/* /srv/www/*"/>
  <allow id="databases" from="customers" to="db" tcp="3306"/>
  <allow id="mail" from="customers" to="default" unix="/var/spool/postfix/public/pickup"/>
  <allow id="administration" from="default" to="db" unix="/run/mysqld/mysqld.sock"/>
</DSP>
