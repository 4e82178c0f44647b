<!-- MariaDB. Its package runs mariadbd during an upgrade, so no workload selects that path. -->
<recipe>
  <zone name="mariadb">
    <workload unit="mariadb.service"/>
    <workload unit="mariadb@*.service"/>
    <files private="/var/lib/mysql" write="/run/mysqld /var/log/mysql" read="/etc/mysql"/>
  </zone>
  <!-- logrotate runs mariadb-admin. -->
  <allow from="default" to="mariadb" unix="/run/mysqld/mysqld.sock"/>
  <allow from="php-fpm" to="mariadb" tcp="3306" unix="/run/mysqld/mysqld.sock"/>
  <!-- It looks up the names of its clients. -->
  <allow from="mariadb" to="default outside unbound" tcp="53" udp="53"/>
</recipe>
