# shellcheck shell=sh
# A machine for shared hosting. Every file of a customer is open to all users, so that only DSI keeps the neighbours out.
cat >/usr/sbin/add-customer <<'END'
#!/bin/sh -e
useradd --create-home --shell /bin/sh --password '*' --uid "$2" "$1"
mkdir -p "/srv/www/$1" "/home/$1/.ssh"
cp /opt/key.pub "/home/$1/.ssh/authorized_keys"
echo "secret of $1" | tee "/home/$1/secret" >"/srv/www/$1/page"
chown -R "$1:" "/home/$1" "/srv/www/$1"
chmod 755 "/home/$1"
END
# Tries what anna has, and then what bert has.
cat >/usr/bin/reach <<'END'
#!/bin/sh
try() { "$@" >/dev/null 2>&1 && printf ' yes' || printf ' no'; }
for customer in anna:6401 bert:6402; do
  printf '%s' "${customer%:*}"
  try cat "/home/${customer%:*}/secret"
  try touch "/srv/www/${customer%:*}/open/$$"
  for host in 127.0.0.1 10.77.0.2; do try nc -z "$host" "${customer#*:}"; done
  printf '; '
done
echo
END
chmod 755 /usr/sbin/add-customer /usr/bin/reach
cat >/etc/systemd/system/cache@.service <<'END'
[Service]
User=%i
ExecStart=/bin/sh -c 'exec redis-server --port $$((4400 + $$(id -u))) --protected-mode no --save "" --dir /home/%i'
END
add-customer anna 2001
add-customer bert 2002
for customer in anna bert; do install -d -o $customer -m 777 /srv/www/$customer/open; done
systemctl start cache@anna cache@bert
