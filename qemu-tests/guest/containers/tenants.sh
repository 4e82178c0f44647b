# shellcheck shell=sh
# Starts a client and a database for each tenant, all from one image and on one network, so that only the policy separates them.
# usage: tenants.sh ENGINE NET PORT   the databases get the addresses NET.11 and NET.21, and are published on PORT+11 and PORT+21
engine=$1 net=$2 port=$3
image=registry.example/team/shop:1
"$engine" network create --subnet "$net.0/24" shop

for tenant in north:11 south:21; do
  name=${tenant%:*} number=${tenant#*:}
  published=$((port + number))
  "$engine" run --detach --name "$name-db" --network shop --ip "$net.$number" \
    --publish "$published:5432/tcp" --publish "$published:5432/udp" $image \
    sh -c 'dsi-traffic tcp-server --bind 0.0.0.0:5432 & dsi-traffic udp-server --bind 0.0.0.0:5432'
  sh -e /root/client.sh "$engine" "$name-app" --network shop
done
