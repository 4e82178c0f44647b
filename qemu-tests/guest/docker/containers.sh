# shellcheck shell=sh
# Starts the named containers, and db's servers on the machine itself. A slice and a user select db's zone, and names the others.
# shellcheck disable=SC2016 # The container's shell expands it.
servers='for port in 5432 5433; do for kind in tcp udp; do dsi-traffic $kind-server --bind [::]:$port & done; done; wait'
systemd-run --slice db.slice --uid 65534 --setenv PATH --expand-environment no sh -c "$servers"

# A client runs each script that is written to its pipe `in`. That is much quicker to emulate than `docker exec`.
client() {
  name=$1
  shift
  mkdir -p "/run/jobs/$name"
  mkfifo -m 666 "/run/jobs/$name/in" "/run/jobs/$name/out"
  docker run --detach --name "$name" --user 65534 --volume "/run/jobs/$name:/jobs" "$@" traffic \
    sh -c 'while :; do job=$(cat /jobs/in); sh -c "$job" >/jobs/out 2>&1; done'
}

for name; do
  case $name in
    app | intruder) client "$name" --network shop ;;
    app0 | intruder0) client "$name" ;;
    db)
      docker run --detach --name db --user 65534 --network shop --cgroup-parent db.slice --ip 172.18.1.1 --ip6 fd00:18::1:1 \
        --publish 8432:5432/tcp --publish 8432:5432/udp --publish 8433:5433/tcp traffic sh -c "$servers"
      ;;
  esac
done
