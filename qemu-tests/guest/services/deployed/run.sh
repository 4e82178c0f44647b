# shellcheck shell=sh disable=SC2034
# usage: sh -e run.sh STEP APPLICATION...
# Each application has a file here that is named after its unit. It sets `data`, a directory that no other application may
# use, and `user` and `port` if it has a certificate. It defines the steps `set_up`, `use` and `upgrade`.
kept=/var/cache/reinstall
live=/etc/letsencrypt/live

# Issues or renews a certificate, with the files and links that certbot makes.
issue() {
  archive=/etc/letsencrypt/archive/$unit
  mkdir -p "$archive" "$live/$unit"
  count=$(($(find "$archive" -name 'privkey*' | wc -l) + 1))
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 90 -subj "/CN=localhost/O=issue$count" \
    -addext subjectAltName=DNS:localhost -keyout "$archive/privkey$count.pem" -out "$archive/fullchain$count.pem" 2>/dev/null
  chown "$user" "$archive"/*
  for name in privkey fullchain; do ln -sf "../../archive/$unit/$name$count.pem" "$live/$unit/$name.pem"; done
}

# service USER DIRECTORY COMMAND: the unit that an application's manual suggests.
service() {
  printf '[Service]\nUser=%s\nWorkingDirectory=%s\nExecStart=%s\n[Install]\nWantedBy=multi-user.target\n' "$@" \
    >"/etc/systemd/system/$unit.service"
}

# Polls a command until it succeeds, the unit has failed, or ten minutes have passed.
eventually() {
  deadline=$(($(date +%s) + 600))
  until "$@"; do
    if systemctl is-failed "$unit" || [ "$(date +%s)" -ge "$deadline" ]; then
      echo "$unit: '$*' did not succeed" >&2
      exit 1
    fi
    sleep 5
  done
}

# talk TEXT OPTION...: sends standard input to the application's port, and succeeds once the answer has the text.
talk() {
  text=$1
  shift
  timeout 60 openssl s_client -quiet -connect "localhost:$port" "$@" 2>/dev/null | grep -a -m 1 -- "$text"
}

is_renewed() {
  # shellcheck disable=SC2086
  openssl s_client -connect "localhost:$port" -servername localhost $start_tls </dev/null 2>/dev/null | grep "subject=.*issue$count"
}

install() {
  [ -z "$port" ] || issue
  set_up
  systemctl enable "$unit"
  systemctl restart "$unit"
}

renew() {
  [ -n "$port" ] || return 0
  issue
  renewed
  eventually is_renewed
}

step=$1
shift
for unit; do
  port='' user='' start_tls='' data='' stamp=$(date +%s)
  upgrade() { DEBIAN_FRONTEND=noninteractive dpkg --force-confold --install "$kept/$unit"_*; }
  renewed() { systemctl try-reload-or-restart "$unit"; }
  # shellcheck disable=SC1090
  . "$(dirname "$0")/$unit.sh"
  echo "$step $unit" >&2
  case $step in
    data) echo "$data" ;;
    use) eventually use ;;
    upgrade) upgrade && systemctl restart "$unit" ;;
    *) "$step" ;;
  esac
done
