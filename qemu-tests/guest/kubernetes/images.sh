# shellcheck shell=sh
# Makes the images `pause` and `tools` from the machine's Debian packages, and imports them into containerd.

# image NAME COMMAND FILE...: busybox, and these files with their libraries. COMMAND is a JSON list.
image() {
  name=$1 command=$2
  shift 2
  cd "$(mktemp -d)" || exit
  mkdir -p root/bin root/etc root/run root/tmp
  cp /usr/bin/busybox root/bin
  # ipset reads this.
  cp /etc/protocols root/etc
  for applet in sh sleep; do ln -s busybox "root/bin/$applet"; done
  for file; do
    echo "$file"
    case $file in *.so) ;; *) ldd "$file" | grep -o '/[^ ]*' ;; esac
  done | sort -u | xargs -r cp --parents --dereference -t root
  [ $# -eq 0 ] || ln -s xtables-nft-multi root/usr/sbin/iptables
  for tool in iptables-save iptables-restore; do [ $# -eq 0 ] || ln -s xtables-nft-multi "root/usr/sbin/$tool"; done
  tar -C root -cf layer.tar .
  cat >config.json <<END
{"architecture": "amd64", "os": "linux", "config": {"Cmd": $command, "Env": ["PATH=/bin:/usr/bin:/usr/sbin:/opt/dsi/bin"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum <layer.tar | cut -c-64)"]}}
END
  echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"registry.example/$name:1\"], \"Layers\": [\"layer.tar\"]}]" >manifest.json
  tar -cf image.tar manifest.json config.json layer.tar
  ctr --namespace k8s.io --connect-timeout 3m images import image.tar
}

image pause '["sleep", "infinity"]'
image tools '["sh"]' /opt/dsi/bin/dsi-traffic /usr/sbin/dnsmasq /usr/sbin/nft /usr/sbin/xtables-nft-multi /usr/bin/socat \
  /usr/sbin/ipset /usr/bin/nsenter /usr/lib/x86_64-linux-gnu/libresolv.so.2 /usr/lib/x86_64-linux-gnu/libpthread.so.0 \
  /usr/lib/x86_64-linux-gnu/xtables/*.so
