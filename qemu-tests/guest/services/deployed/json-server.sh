# shellcheck shell=sh disable=SC2034,SC2154
# JSON Server, in JavaScript, from npm. Its database lies beside its node_modules.
data=/srv/api

set_up() {
  useradd --system api
  echo '{"posts": []}' >"$data/db.json"
  chown api: "$data" "$data/db.json"
  service api "$data" "$data/node_modules/.bin/json-server db.json --host 127.0.0.1 --port 3000"
}

use() { curl -fsS --json "{\"title\": \"p$stamp\"}" 127.0.0.1:3000/posts && grep "p$stamp" "$data/db.json"; }

# Every file is replaced, as by `npm ci`, which needs the network.
upgrade() { cp -a "$data/node_modules" "$data/new" && rm -r "$data/node_modules" && mv "$data/new" "$data/node_modules"; }
