#!/bin/bash
# Writes the directory of a manager of 7ace5f1e that has run without a module, for smd/src/store/tests.rs. Its keys belong
# to no real cluster.
# usage: unshare --net --mount 7ace5f1e.sh DIRECTORY-OF-THE-PROGRAMS ARCHIVE
set -euo pipefail
PATH=$(realpath "$1"):$PATH
archive=$(realpath "$2")
work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -r "$work"' EXIT
cd "$work"
export DSI_PROFILE=$work/admin
mount -t tmpfs tmpfs /run
ip link set lo up

await() {
  for _ in {1..150}; do
    "$@" &>/dev/null && return
    sleep 0.2
  done
  "$@"
}

dsictl cluster init telecom --server 127.0.0.1:17430 --data-dir server --admin anna
ssd --dir server --listen 127.0.0.1:17430 --metrics 127.0.0.1:17431 &
await dsictl status
cat >policy.xml <<'END'
<DSP xmlns="urn:dsi:dsp:1" mode="permissive" default="deny">
<zone name="web" ScID="10"><workload unit="web.service"/></zone>
</DSP>
END
dsictl policy apply policy.xml
dsictl net kubernetes --pods 10.244.0.0/16 --services 10.96.0.0/12 --accept
dsictl node join-token munster --out munster.token
smd join --token-file munster.token --dir munster --address 192.0.2.1
smd run --dir munster &
manager=$!
for file in peers.bin pods.bin trust-domains.bin; do
  await test -e munster/$file
done
kill $manager
wait $manager
tar -czf "$archive" munster
