# shellcheck shell=sh disable=SC2034,SC2154
# DokuWiki, in PHP, under lighttpd. Both are from Debian.
user=root port=443 data=/var/lib/dokuwiki/data

set_up() {
  lighty-enable-mod fastcgi fastcgi-php
  sed -i 's/CHILDREN" => "4"/CHILDREN" => "1"/' /etc/lighttpd/conf-available/15-fastcgi-php.conf
  cat >/etc/lighttpd/conf-enabled/50-dokuwiki.conf <<END
server.modules += ("mod_openssl")
alias.url += ("/dokuwiki" => "/usr/share/dokuwiki")
\$SERVER["socket"] == ":$port" {
  ssl.engine = "enable"
  ssl.pemfile = "$live/lighttpd/fullchain.pem"
  ssl.privkey = "$live/lighttpd/privkey.pem"
}
END
  echo "<?php \$conf['useacl'] = 0; \$conf['updatecheck'] = 0;" >/etc/dokuwiki/local.php
}

use() {
  page="https://localhost/dokuwiki/doku.php?id=notes:$(date +%Y:%m):n$stamp"
  curl -fsSk -o /dev/null -d "do[save]=1&wikitext=note-$stamp" "$page" && curl -fsSk "$page" | grep "note-$stamp"
}

upgrade() { DEBIAN_FRONTEND=noninteractive dpkg --force-confold --install "$kept"/lighttpd_* "$kept"/dokuwiki_*; }

renewed() { systemctl restart lighttpd; }
