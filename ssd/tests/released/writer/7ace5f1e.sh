#!/bin/bash
# Writes the archive of 7ace5f1e with that release's programs, on a loopback port of a private network namespace.
# usage: unshare --net 7ace5f1e.sh DIRECTORY-OF-THE-PROGRAMS ARCHIVE
set -euo pipefail
PATH=$(realpath "$1"):$PATH
archive=$(realpath "$2")
work=$(mktemp -d)
cd "$work"
umask 077
export DSI_PROFILE=$work/admin
ip link set lo up

dsictl cluster init telecom --server 127.0.0.1:17430 --data-dir server --admin anna
ssd --dir server --listen 127.0.0.1:17430 --metrics 127.0.0.1:17431 &
server=$!
trap 'kill $server 2>/dev/null || true; rm -r "$work"' EXIT
for _ in {1..100}; do
  dsictl status &>/dev/null && break
  sleep 0.2
done

# A policy with image format 11, before there is a node to wait for.
cat >policy.xml <<'END'
<DSP xmlns="urn:dsi:dsp:1" mode="permissive" default="deny">
<zone name="web" ScID="10"><workload unit="web.service"/></zone>
<zone name="db" ScID="20"><workload unit="db.service"/></zone>
<allow from="web" to="db" tcp="5432" sctp="2905"/>
</DSP>
END
dsictl policy apply policy.xml
dsictl net kubernetes --pods 10.244.0.0/16 --services 10.96.0.0/12 --accept

dsictl node join-token munster --out munster.token
smd join --token-file munster.token --dir munster --address 192.0.2.1
dsictl pool create web --snids 100-109
dsictl pool token web --out web.token
smd join --token-file web.token --dir web-1 --name web-1 --address 192.0.2.3
dsictl pool create cloud --snids 200-209 --cloud aws --account 123456789012 --role web

# A provider with a fixed key, and the login of a job.
encode() { basenc --base64url -w0 | tr -d =; }
openssl genrsa -out provider.key 2048
modulus=$(openssl rsa -in provider.key -noout -modulus | cut -d= -f2 | basenc --base16 -d | encode)
echo "{\"keys\":[{\"kty\":\"RSA\",\"kid\":\"1\",\"alg\":\"RS256\",\"n\":\"$modulus\",\"e\":\"AQAB\"}]}" >keys.json
cat >ci.toml <<'END'
issuer = "https://ci.example"
audience = "dsi-telecom"
keys = "keys.json"
[[grant]]
roles = ["read"]
claims = { sub = "job" }
END
dsictl provider set ci ci.toml
now=$(date +%s)
claims="{\"iss\":\"https://ci.example\",\"aud\":\"dsi-telecom\",\"sub\":\"job\",\"iat\":$now,\"exp\":$((now + 300))}"
token=$(printf '{"alg":"RS256","kid":"1"}' | encode).$(printf %s "$claims" | encode)
echo "$token.$(printf %s "$token" | openssl dgst -sha256 -sign provider.key | encode)" >job.token
dsictl cluster describe >cluster.json
dsictl --profile job login --cluster cluster.json --token-file job.token

dsictl server backup backup
dsictl --json journal ls >journal.jsonl
kill $server
wait $server
tar -czf "$archive" server admin munster backup journal.jsonl
