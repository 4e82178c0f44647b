# shellcheck shell=sh
# Debian's Tomcat and Radicale, and a Node.js application with the kind of unit that its authors would write.

# The second compiler is too slow for an emulated processor.
echo 'JAVA_OPTS="-Djava.awt.headless=true -XX:TieredStopAtLevel=1"' >>/etc/default/tomcat10
printf '[auth]\ntype = none\n' >/etc/radicale/config
chown radicale: /var/lib/radicale/collections

useradd --system shop
mkdir /srv/shop
echo '{"greeting": "cheeses"}' >/srv/shop/settings.json
cat >/srv/shop/server.js <<'END'
const fs = require('fs');
const read = () => JSON.parse(fs.readFileSync('settings.json'));
let settings = read();
process.on('SIGHUP', () => { settings = read(); });
require('http').createServer((request, response) => {
  fs.appendFileSync(`${process.env.LOGS_DIRECTORY}/access.log`, `${request.url}\n`);
  // Long enough for the JIT compiler.
  let count = 0;
  for (let i = 0; i < 1e6; i++) count += i % 2;
  response.end(`${count} ${settings.greeting}\n`);
}).listen(3000);
END
cat >/etc/systemd/system/shop.service <<'END'
[Service]
User=shop
WorkingDirectory=/srv/shop
LogsDirectory=shop
ExecStart=/usr/bin/node server.js
ExecReload=/usr/bin/kill -HUP $MAINPID

[Install]
WantedBy=multi-user.target
END
printf '/var/log/shop/*.log {\nsu shop shop\nrotate 1\n}\n' >/etc/logrotate.d/shop
systemctl enable --now tomcat10 radicale shop
