# shellcheck shell=sh
# What each customer of customers.sh runs in the suite `quarantine`, and the tools that watch it.
# Prints 1, 2, 3 and so on. Once it runs, it makes no call that a quarantine denies.
cat >/usr/bin/count <<'END'
#!/usr/bin/perl
$| = 1;
for ($n = 1; ; $n++) { print "$n\n"; select undef, undef, undef, 0.5 }
END
# Prints the ways in which root on munster reaches a customer. Connecting succeeds even if the listener is frozen.
cat >/usr/bin/ways <<'END'
#!/bin/sh
try() { way=$1; shift; if "$@" >/dev/null </dev/null; then printf ' %s' "$way"; fi; }
printf 'open:'
try page curl -fsS -H "Host:$1.example" localhost/page
try unix nc -zU "/srv/www/$1/cache.socket"
try run setpriv --reuid "$1" true
try tcp nc -zw60 colby $((4400 + $(id -u "$1")))
try ssh ssh "$1@colby" true
echo .
END
# Prints the states of a customer's processes, each once. systemd's helper (sd-pam) has their uid, but stays in `default`.
cat >/usr/bin/states <<'END'
#!/bin/sh
for pid in $(pgrep --runstates D,R,S --uid "$1"); do
  read -r name <"/proc/$pid/comm" && [ "$name" != "(sd-pam)" ] || continue
  IFS=: read -r _ _ cgroup <"/proc/$pid/cgroup" && grep frozen "/sys/fs/cgroup$cgroup/cgroup.events"
done | sed 's/frozen 0/running/; s/frozen 1/frozen/' | sort -u | paste -sd' ' | sed 's/.*/states: &./'
END
chmod 755 /usr/bin/count /usr/bin/ways /usr/bin/states
unit() { printf '[Service]\nUser=%%i\nExecStart=/bin/sh -c '\''exec %s'\''\n[Install]\nWantedBy=multi-user.target\n' "$2" >"/etc/systemd/system/$1@.service"; }
# shellcheck disable=SC2016 # The units' shells expand these.
{
  unit cache 'redis-server --port $$((4400 + $$(id -u))) --unixsocket /srv/www/%i/cache.socket --protected-mode no --save "" --dir /home/%i'
  unit echo 'socat UDP4-LISTEN:$$((5400 + $$(id -u))) PIPE'
  unit writer 'count >>/home/%i/numbers'
}
cat >/etc/nginx/sites-available/default <<'END'
server {
  listen 80;
  server_name ~^(?<customer>[a-z]+)\.example$;
  root /srv/www/$customer;
}
END
echo 'LoginGraceTime 0' >/etc/ssh/sshd_config.d/quarantine.conf
printf 'IdentityFile /opt/key\nStrictHostKeyChecking no\nLogLevel error\nKexAlgorithms curve25519-sha256\n' >/etc/ssh/ssh_config.d/quarantine.conf
systemctl daemon-reload
systemctl stop cache@anna cache@bert
systemctl enable --quiet cache@anna cache@bert
