<!-- nginx, a web server. The recipes php-fpm and fcgiwrap let it reach those, and `learn` finds other backends. -->
<recipe>
  <zone name="nginx">
    <workload unit="nginx.service"/>
    <!-- certbot starts it outside its unit. Root's `nginx -t` and `nginx -s reload` work in the zone. -->
    <workload path="/usr/sbin/nginx" user="0"/>
    <files private="/var/lib/nginx" write="/run/nginx.pid /var/log/nginx" read="/var/www"/>
  </zone>
</recipe>
