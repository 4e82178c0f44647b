# The services of munster besides the web server. Only their configuration files change, no unit.
echo 'nameserver 10.77.0.3' >/etc/resolv.conf

cat >>/etc/haproxy/haproxy.cfg <<'END'
listen shop
    bind :8080
    timeout connect 170s
    timeout server 170s
    server web munster:80
listen statistics
    bind :8404
    stats enable
    stats uri /
END

printf 'listener 1883\nallow_anonymous true\n' >/etc/mosquitto/conf.d/shop.conf
printf '[server]\nhosts = 0.0.0.0:5232\n[auth]\ntype = none\n' >/etc/radicale/config
chown radicale: /var/lib/radicale/collections
mkdir -p /mnt/nfs /mnt/cifs
