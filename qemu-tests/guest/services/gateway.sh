# The machine outside the cluster: its name, DHCP and time server.
dnsmasq --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ --log-facility=/run/dnsmasq.log \
  --host-record=dsi.shop.example,10.77.0.1 --host-record=cheese.shop.example,192.0.2.12 \
  --dhcp-range=10.77.0.0,static --dhcp-range=fd77::,static --dhcp-host=colby,10.77.0.2,[fd77::2] \
  --dhcp-option=option:router --dhcp-authoritative
chronyd -x 'local stratum 8' 'allow 10.77.0.0/24'
