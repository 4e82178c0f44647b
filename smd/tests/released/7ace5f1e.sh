#!/bin/bash
# Writes the directory of a manager of 7ace5f1e, for smd/src/store/tests.rs. Its keys belong to no real cluster.
# usage, on a test node with that release's programs and module (dsi-qemu-tests --shell handover/): 7ace5f1e.sh ARCHIVE
set -euo pipefail
PATH=/usr/sbin:$PATH
archive=$(realpath "$1")
work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -r "$work"' EXIT
cd "$work"
export DSI_PROFILE=$work/admin
insmod /opt/dsi/former/dsm.ko

await() {
  for _ in {1..600}; do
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
smd join --token-file munster.token --dir munster --address 10.77.0.1
smd run --dir munster &
manager=$!
await test -e munster/policy.bin
dsictl signer rotate
sed -i 's/web.service/www.service/' policy.xml
dsictl policy apply policy.xml --confirm-within 1h
for file in peers.bin pods.bin selectors.json signers.bin trial.bin trust-domains.bin zones.key; do
  await test -e munster/$file
done
kill $manager
wait $manager
tar -czf "$archive" munster
