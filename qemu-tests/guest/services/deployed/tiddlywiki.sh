# shellcheck shell=sh disable=SC2034,SC2154
# TiddlyWiki, in JavaScript, from npm, installed globally.
user=wiki port=8081 data=/srv/wiki
id wiki >/dev/null 2>&1 || useradd --system wiki

set_up() {
  chown -R wiki: "$data"
  tls="tls-key=$live/tiddlywiki/privkey.pem tls-cert=$live/tiddlywiki/fullchain.pem"
  service wiki "$data" "/usr/local/bin/tiddlywiki $data --listen port=$port $tls"
}

use() {
  curl -fsSk -X PUT -H 'X-Requested-With: TiddlyWiki' --json "{\"text\": \"t$stamp\"}" \
    "https://127.0.0.1:$port/recipes/default/tiddlers/Note$stamp" && grep "t$stamp" "$data/tiddlers/Note$stamp.tid"
}

# Every file is replaced, as by `npm install --global`, which is too slow for an emulated processor.
upgrade() {
  cd /usr/local/lib/node_modules && tar -xzf "$kept"/tiddlywiki-*.tgz && mv tiddlywiki /var/tmp && mv package tiddlywiki &&
    chmod +x tiddlywiki/tiddlywiki.js
}
