<!-- Postfix, a mail server. -->
<recipe>
  <zone name="postfix">
    <workload unit="postfix.service"/>
    <workload unit="postfix@*.service"/>
    <files private="/var/lib/postfix" write="/home/USER/Maildir /var/mail /var/spool/postfix"/>
    <!-- It copies the libraries for name lookups and SASL into its chroot. -->
    <files execute="/var/spool/postfix/lib /var/spool/postfix/usr/lib"/>
  </zone>
  <allow from="default" to="postfix" unix="/var/spool/postfix/*"/>
  <allow from="postfix" to="outside" tcp="25 465 587"/>
  <allow from="postfix" to="default outside unbound" tcp="53" udp="53"/>

  <!-- Dovecot binds its sockets for SASL and LMTP in Postfix's chroot. -->
  <zone name="dovecot"><files write="/var/spool/postfix/private/auth /var/spool/postfix/private/dovecot-lmtp"/></zone>
  <allow from="postfix" to="dovecot" unix="/var/spool/postfix/private/*"/>

  <!-- sendmail runs in its caller's zone. It writes the message to maildrop, and wakes pickup. -->
  <zone name="dovecot"><files write="/var/spool/postfix/maildrop"/></zone>
  <zone name="fcgiwrap"><files write="/var/spool/postfix/maildrop"/></zone>
  <zone name="keepalived"><files write="/var/spool/postfix/maildrop"/></zone>
  <zone name="php-fpm"><files write="/var/spool/postfix/maildrop"/></zone>
  <allow from="dovecot fcgiwrap keepalived php-fpm" to="postfix" unix="/var/spool/postfix/public/pickup"/>
</recipe>
