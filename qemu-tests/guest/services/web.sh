# nginx, whose page /price is made by a CGI program that queries the database on colby.
echo 'hello from the web server' >/var/www/html/index.html
cat >/etc/nginx/sites-available/default <<'END'
server {
    listen 80;
    root /var/www/html;
    location = /price {
        include fastcgi_params;
        fastcgi_param SCRIPT_FILENAME /usr/local/bin/price;
        fastcgi_pass unix:/run/fcgiwrap.socket;
        fastcgi_read_timeout 170s;
    }
}
END
cat >/usr/local/bin/price <<'END'
#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'
exec /usr/lib/postgresql/*/bin/psql -h colby -U shop -Atc "SELECT name || ' costs ' || price FROM cheese" 2>&1
END
chmod +x /usr/local/bin/price
