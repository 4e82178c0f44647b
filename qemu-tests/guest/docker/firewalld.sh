# shellcheck shell=sh
# Starts firewalld with the ports that DSI needs, and db's. Docker opens published ports itself, if it starts afterwards.
firewall-offline-cmd --add-port 7430/tcp --add-port 7433/tcp --add-port 7434-7436/udp --add-port 5432/tcp --add-port 5432/udp
systemctl start firewalld
systemctl restart docker
