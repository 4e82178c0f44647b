# shellcheck shell=sh disable=SC2034,SC2154
# Caddy, in Go, from Debian. It serves a site, and passes /isso to Isso.
user=caddy port=8443 data=/var/lib/caddy

set_up() {
  mkdir -p /var/www/site
  cat >/etc/caddy/Caddyfile <<END
{
	auto_https disable_redirects
}
localhost:$port {
	tls $live/caddy/fullchain.pem $live/caddy/privkey.pem
	log {
		output file /var/log/caddy/access.log
	}
	handle_path /isso/* {
		reverse_proxy 127.0.0.1:8080
	}
	root * /var/www/site
	file_server
}
END
}

use() {
  month=$(date +%Y/%m)
  mkdir -p "/var/www/site/$month" && echo "$stamp" >"/var/www/site/$month/index.html" &&
    curl -fsSk "https://localhost:$port/$month/" | grep "$stamp" &&
    curl -fsSk -o /dev/null "https://localhost:$port/isso/info" && grep -q "$month" /var/log/caddy/access.log
}
