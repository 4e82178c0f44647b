# shellcheck shell=sh disable=SC2034,SC2154
# Datasette, in Python, from PyPI. Its virtualenv and its databases are in a user's home.
user=ubuntu port=8001 data=/home/ubuntu/datasette-root
id ubuntu >/dev/null 2>&1 || useradd ubuntu

sql() { runuser -u ubuntu -- python3 -c "import sqlite3; sqlite3.connect('$data/shop.db').executescript('$1')"; }

set_up() {
  chown -R ubuntu: /home/ubuntu
  sql 'create table orders (stamp)'
  tls="--ssl-keyfile $live/datasette/privkey.pem --ssl-certfile $live/datasette/fullchain.pem"
  service ubuntu "$data" "$data/venv/bin/datasette serve . -h 127.0.0.1 -p $port $tls"
}

use() {
  curl -fsSk -o /dev/null "https://127.0.0.1:$port/" && sql "insert into orders values ($stamp)" &&
    curl -fsSk "https://127.0.0.1:$port/shop/orders" | grep -m 1 "$stamp"
}

upgrade() {
  runuser -u ubuntu -- "$data/venv/bin/pip" install --no-index --find-links "$kept/wheels" --force-reinstall --no-deps datasette markupsafe
}
