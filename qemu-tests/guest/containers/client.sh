# shellcheck shell=sh
# Starts a container that runs each script written to its pipe `in`. That is much quicker to emulate than an exec session.
# usage: client.sh ENGINE NAME [OPTION...]
engine=$1 name=$2
shift 2
jobs=/run/jobs/$engine/$name
mkdir -p "$jobs"
mkfifo -m 666 "$jobs/in" "$jobs/out"
# shellcheck disable=SC2016 # The container's shell expands it.
"$engine" run --detach --name "$name" --stop-signal KILL --volume "$jobs:/jobs" "$@" registry.example/team/shop:1 \
  sh -c 'while :; do job=$(cat /jobs/in); sh -c "$job" >/jobs/out 2>&1; done'
