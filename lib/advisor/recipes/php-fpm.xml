<!-- PHP's FastCGI server. Each version gets a zone. `learn` finds the directories that a site writes. -->
<recipe>
  <zone name="php-fpm">
    <!-- Only the server enters the zone. The unit also runs update-alternatives, whose files are a way out. -->
    <workload unit="phpVERSION-fpm.service" path="/usr/sbin/php-fpmVERSION"/>
    <files private="/var/lib/php/sessions" write="/run/php /var/log/phpVERSION-fpm.log" read="/var/www"/>
  </zone>
  <allow from="nginx" to="php-fpm" unix="/run/php/*"/>
</recipe>
