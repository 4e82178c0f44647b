# shellcheck shell=sh disable=SC2034,SC2154
# ZNC, in C++, from Debian. It reads its certificate for each connection.
user=_znc port=6697 data=/var/lib/znc

set_up() {
  mkdir -p "$data/configs"
  cat >"$data/configs/znc.conf" <<END
Version = 1.9.1
SSLCertFile = $live/znc/fullchain.pem
SSLKeyFile = $live/znc/privkey.pem
<Listener l>
  Port = $port
  SSL = true
</Listener>
<User anne>
  Admin = true
  Pass = plain#cheese
  LoadModule = controlpanel
</User>
END
  chown -R _znc: "$data"
}

use() {
  printf 'PASS anne:cheese\r\nNICK anne\r\nUSER anne 0 * :Anne\r\n%s\r\nZNC SaveConfig\r\nQUIT\r\n' \
    "PRIVMSG *controlpanel :Set RealName anne r$stamp" | talk 'Wrote config' && grep "r$stamp" "$data/configs/znc.conf"
}

renewed() { :; }
