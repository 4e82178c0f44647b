# shellcheck shell=sh
# Reloads firewalld, which removes Docker's rules, and waits until Docker has restored them.
firewall-cmd --add-port 9/tcp
# An emulated reload can outlast D-Bus's timeout. It has happened once the port is closed again.
firewall-cmd --reload || true
until firewall-cmd --query-port 9/tcp | grep -qx no; do sleep 1; done

rules() { iptables-save | grep '^-A'; ip6tables-save | grep '^-A'; }
until before=$(rules | sort) && sleep 15 && [ "$before" = "$(rules | sort)" ] && [ "$(rules | grep -c DNAT)" -ge 6 ]; do :; done
