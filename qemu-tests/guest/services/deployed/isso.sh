# shellcheck shell=sh disable=SC2034,SC2154
# Isso, in Python, from PyPI, in the virtualenv /opt/isso.
data=/var/lib/isso

set_up() {
  useradd --system isso
  mkdir "$data"
  chown isso: "$data"
  printf '[general]\ndbpath = %s/comments.db\nhost = https://localhost:8443/\n' "$data" >/etc/isso.cfg
  printf '[server]\nlisten = http://127.0.0.1:8080\n[guard]\nenabled = false\n' >>/etc/isso.cfg
  service isso / '/opt/isso/bin/isso -c /etc/isso.cfg run'
}

use() {
  curl -fsS --json "{\"title\": \"Post\", \"text\": \"*c$stamp*\"}" '127.0.0.1:8080/new?uri=/post' >/dev/null &&
    curl -fsS '127.0.0.1:8080/?uri=/post' | grep -o "<em>c$stamp"
}

upgrade() { /opt/isso/bin/pip install --no-index --find-links "$kept/wheels" --force-reinstall --no-deps isso; }
