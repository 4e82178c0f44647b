# shellcheck shell=sh disable=SC2034,SC2154
# Prosody, in Lua, from Debian. prosodyctl copies its certificate.
user=root port=5222 start_tls='-starttls xmpp' data=/var/lib/prosody

import() {
  rm -f /etc/prosody/certs/localhost.*
  # The other applications' certificates are for localhost too.
  prosodyctl --root cert import localhost "$live/prosody"
}

set_up() {
  sed -i '1i allow_registration = true; registration_invite_only = false' /etc/prosody/prosody.cfg.lua
  import
}

use() {
  printf "<stream:stream to='localhost' xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams' version='1.0'>
    <iq type='set' id='a'><query xmlns='jabber:iq:register'><username>u%s</username><password>cheese</password></query></iq>
    </stream:stream>" "$stamp" | talk "type='result'" -starttls xmpp
  test -s "$data/localhost/accounts/u$stamp.dat"
}

renewed() { import && systemctl reload prosody; }
