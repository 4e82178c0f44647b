# PostgreSQL, with one table. It trusts every client on the network, so that only DSI keeps any of them out.
cd /etc/postgresql/*/main
printf "listen_addresses = '*'\nssl = off\nshared_buffers = 16MB\n" >conf.d/shop.conf
echo 'host shop shop 10.77.0.0/24 trust' >>pg_hba.conf
systemctl start postgresql
runuser -u postgres -- psql --quiet --set ON_ERROR_STOP=1 <<'END'
CREATE USER shop;
CREATE DATABASE shop OWNER shop STRATEGY file_copy;
\connect shop
CREATE TABLE cheese AS SELECT 'munster' AS name, 12 AS price;
GRANT SELECT ON cheese TO shop;
END
