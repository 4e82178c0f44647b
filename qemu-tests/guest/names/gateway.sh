# shellcheck shell=sh
# Makes the machine outside the cluster: nsd for example.com and example.net, and nginx on every address in those zones.
# hA-B.allowed.example.com has the address 198.18.A.B by way of a CNAME, and hA-B.example.net has 198.19.A.B.
ip route add local 198.18.0.0/15 dev lo
ip route add local 2001:db8:5::/64 dev lo
mkdir -p /run/nsd /srv/www /var/log/nginx

python3 - <<'END'
head = "$TTL 1\n@ SOA ns admin 1 60 60 60 1\n@ NS ns\nns A 10.77.0.3\n"
hosts = [(f"h{a}-{b}", a, b) for a in range(60) for b in range(1, 251)]
with open("/etc/nsd/example.com", "w") as zone:
    zone.write(head + "moving.allowed A 198.18.100.1\nsix.allowed AAAA 2001:db8:5::1\n")
    zone.write("_http._tcp.allowed SRV 1 1 80 backend\nbackend A 198.18.101.1\n")
    zone.writelines(f"{host}.allowed CNAME {host}.cdn\n{host}.cdn A 198.18.{a}.{b}\n" for host, a, b in hosts)
    # These replies are truncated over UDP.
    zone.writelines(f"large{a}.allowed A 198.18.{110 + a}.{b}\n" for a in range(20) for b in range(1, 121))
with open("/etc/nsd/example.net", "w") as zone:
    zone.write(head)
    zone.writelines(f"{host} A 198.19.{a}.{b}\n" for host, a, b in hosts[:5000])
END
cat >/etc/nsd/nsd.conf <<'END'
server:
  ip-address: 10.77.0.3
  rrl-ratelimit: 0
zone:
  name: example.com
  zonefile: /etc/nsd/example.com
zone:
  name: example.net
  zonefile: /etc/nsd/example.net
END
nsd

# An empty APT repository, which is also the page of the other clients.
: >/srv/www/Packages
cat >/etc/nginx/nginx.conf <<'END'
events { worker_connections 4096; }
http {
  access_log off;
  server {
    listen 80 backlog=4096;
    listen [::]:80;
    listen 443 ssl;
    ssl_certificate /etc/ssl/certs/ssl-cert-snakeoil.pem;
    ssl_certificate_key /etc/ssl/private/ssl-cert-snakeoil.key;
    root /srv/www;
    location = /address { return 200 "$server_addr\n"; }
    location ~ /info$ { return 200 '{"Name": "gateway"}'; }
  }
}
END
nginx
