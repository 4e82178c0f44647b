# The services of colby besides the database. Only their configuration files change, no unit.
printf 'bind 0.0.0.0\nprotected-mode no\n' >>/etc/redis/redis.conf
sed -i 's/^-l 127.0.0.1/-l 0.0.0.0/; /^-l ::1/d' /etc/memcached.conf
echo 'hello from colby' >/var/www/html/index.html
printf '[www]\npath = /var/www/html\n' >/etc/rsyncd.conf

# Every look-up on this machine, the manager's too, goes through unbound.
echo 'nameserver 127.0.0.1' >/etc/resolv.conf
rm /etc/unbound/unbound.conf.d/root-auto-trust-anchor-file.conf
cat >/etc/unbound/unbound.conf.d/shop.conf <<'END'
server:
    interface: 127.0.0.1
    interface: 10.77.0.2
    access-control: 10.77.0.0/24 allow
    module-config: iterator
forward-zone:
    name: .
    forward-addr: 10.77.0.3
END

sed -i '/^pool /d' /etc/chrony/chrony.conf
printf 'server 10.77.0.3 iburst minpoll 2 maxpoll 2\nallow 10.77.0.0/24\nlog rawmeasurements\n' >/etc/chrony/conf.d/shop.conf
printf 'hostname colby\nduid\nnoarp\nnoipv6rs\nnoipv4ll\npersistent\nscript ""\ninterface eth0\nia_na 1\n' >/etc/dhcpcd.conf

# The overlay that is the root filesystem cannot be exported.
mkdir -p /srv/share
echo 'share /srv/share tmpfs mode=1777 0 0' >>/etc/fstab
mount /srv/share
echo '/srv/share 10.77.0.0/24(rw,fsid=0,no_subtree_check)' >>/etc/exports
printf '[global]\nmap to guest = bad user\nload printers = no\n[share]\npath = /srv/share\nguest ok = yes\nread only = no\n' >/etc/samba/smb.conf

# What the units of units/ run.
useradd --system --uid 900 clerk
mkdir -p /srv/jail/www /usr/local/libexec
cp /usr/bin/busybox /srv/jail/
cp /var/www/html/index.html /srv/jail/www/
cp /usr/bin/busybox /usr/local/libexec/httpd
cat >/usr/local/bin/serve <<'END'
#!/usr/bin/python3
import http.server, os
os.chdir("/var/www/html")
http.server.HTTPServer(("", 8009), http.server.SimpleHTTPRequestHandler).serve_forever()
END
chmod +x /usr/local/bin/serve
cp /opt/dsi/services/units/* /etc/systemd/system/
