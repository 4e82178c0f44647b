# shellcheck shell=sh disable=SC2034,SC2154
# ngIRCd, in C, from Debian.
user=irc port=6697 data=/run/ircd

set_up() {
  cat >/etc/ngircd/ngircd.conf <<END
[Global]
Name = irc.example.net
Info = IRC
MotdFile = /etc/ngircd/ngircd.motd
PidFile = /run/ircd/ngircd.pid
ServerGID = irc
ServerUID = irc
[Options]
DNS = no
Ident = no
PAM = no
[SSL]
CertFile = $live/ngircd/fullchain.pem
KeyFile = $live/ngircd/privkey.pem
Ports = $port
END
}

use() { printf 'NICK anne\r\nUSER anne 0 * :Anne\r\nMOTD\r\nQUIT\r\n' | talk ' 376 '; }
