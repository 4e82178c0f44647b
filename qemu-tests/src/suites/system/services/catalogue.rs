//! The services under test, each with its zone and its real client, and the checks common to all of them.

use super::denials::denied;
use super::{CLIENT, INTRUDER, in_zone, machines};
use crate::support::machines::Processes;
use crate::support::policies::until;
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::node::Node;
use dsi_harness::suite::TestResult;

use dsi_harness::{check, check_eq};

/// A service, and how it is used.
pub struct Service {
    /// The unit that is enabled.
    pub unit: &'static str,
    /// Its ScID in the policy.
    pub zone: u64,
    /// The node that runs it.
    pub node: &'static str,
    /// The node that runs the client.
    client_node: &'static str,
    /// The client's command. `$WAIT` is the number of seconds for a client that does not notice a refusal.
    client: &'static str,
    /// What the client prints when it is served.
    answer: &'static str,
}

const fn on_munster(
    unit: &'static str,
    zone: u64,
    client: &'static str,
    answer: &'static str,
) -> Service {
    Service {
        unit,
        zone,
        node: "munster",
        client_node: "colby",
        client,
        answer,
    }
}

const fn on_colby(
    unit: &'static str,
    zone: u64,
    client: &'static str,
    answer: &'static str,
) -> Service {
    Service {
        node: "colby",
        client_node: "munster",
        ..on_munster(unit, zone, client, answer)
    }
}

const WEB_PAGE: &str = "hello from the web server";
const COLBY_PAGE: &str = "hello from colby";
/// What comes of a request through the web server and the CGI program to the database.
pub const PRICE: &str = "munster costs 12";

/// Started by a connection to its AF_UNIX socket.
pub const UUIDD: Service = on_colby("uuidd.socket", 34, "uuidd --random", "-4").local();
/// Started by a connection to its TCP socket.
pub const BEANSTALKD: Service = on_colby(
    "beanstalkd.socket",
    32,
    r"printf 'list-tubes\r\nquit\r\n' | nc 127.0.0.1 11300",
    "- default",
)
.local();
/// One instance is started for each connection.
pub const MICRO_HTTPD: Service = on_colby("micro-httpd.socket", 33, "curl -sS colby", COLBY_PAGE);
/// Its unit has `NoNewPrivileges=` and `PrivateUsers=`.
pub const REDIS: Service = on_colby(
    "redis-server.service",
    27,
    "redis-cli -h colby ping",
    "PONG",
);

/// Debian's services, with their units as shipped.
#[rustfmt::skip]
pub const DEBIAN: &[Service] = &[
    on_munster("nginx.service", 20, "curl -sS munster", WEB_PAGE),
    on_munster("fcgiwrap.socket", 21,
        "SCRIPT_FILENAME=/usr/local/bin/price REQUEST_METHOD=GET cgi-fcgi -bind -connect /run/fcgiwrap.socket", PRICE).local(),
    on_munster("haproxy.service", 22, "curl -sS munster:8080/price", PRICE),
    on_munster("prometheus-node-exporter.service", 23, "curl -sS munster:9100/metrics", "\nnode_load1 "),
    // Written in Python.
    on_munster("radicale.service", 24, "curl -sS -u anne:secret -X PROPFIND munster:5232/anne/", "<multistatus"),
    on_munster("mosquitto.service", 25,
        "mosquitto_pub -h munster -r -t cheese -m ripe; mosquitto_sub -h munster -t cheese -C 1", "ripe"),
    on_colby("postgresql.service", 26, "psql -h colby -U shop -Atc 'TABLE cheese'", "munster|12"),
    REDIS,
    on_colby("memcached.service", 28,
        "cd /var/www/html; memccp --servers=colby index.html; memccat --servers=colby index.html", WEB_PAGE),
    on_colby("unbound.service", 29, "dig @10.77.0.2 +short +tries=1 +timeout=$WAIT cheese.shop.example", "192.0.2.12"),
    on_colby("chrony.service", 30, "chronyd -Q -t $WAIT 'server 10.77.0.2 iburst maxsamples 1'", "System clock wrong by"),
    on_colby("rsync.service", 31, "rsync rsync://colby/www/", "index.html"),
    BEANSTALKD,
    MICRO_HTTPD,
    UUIDD,
];

/// An administrator's own units: systemd's kinds of hardening and of units, and the policy's kinds of selectors.
#[rustfmt::skip]
pub const OWN: &[Service] = &[
    on_colby("dynamic-user.service", 41, "curl -sS colby:8001", COLBY_PAGE),
    on_colby("private-users.service", 42, "curl -sS colby:8002", COLBY_PAGE),
    on_colby("root-directory.service", 43, "curl -sS colby:8003", COLBY_PAGE),
    on_colby("no-new-privileges.service", 44, "curl -sS colby:8004", COLBY_PAGE),
    on_colby("site@8005.service", 45, "curl -sS colby:8005", COLBY_PAGE),
    on_colby("by-user.service", 46, "curl -sS colby:8006", COLBY_PAGE),
    on_colby("by-cgroup.service", 47, "curl -sS colby:8007", COLBY_PAGE),
    on_colby("by-path.service", 48, "curl -sS colby:8008", COLBY_PAGE),
    on_colby("by-script.service", 49, "curl -sS colby:8009", COLBY_PAGE),
];

/// The services of a node.
pub fn on(node: &Node) -> impl Iterator<Item = &'static Service> {
    let all = DEBIAN.iter().chain(OWN);
    all.filter(|service| service.node == node.name)
}

/// Their units, for a command line.
pub fn units(node: &Node) -> String {
    let units: Vec<&str> = on(node).map(|service| service.unit).collect();
    units.join(" ")
}

impl Service {
    /// The same, used from its own node.
    const fn local(mut self) -> Self {
        self.client_node = self.node;
        self
    }

    /// How the names of the units with its processes begin, those of a template's instances too.
    pub fn name(&self) -> &'static str {
        self.unit
            .split_once('.')
            .map_or(self.unit, |(name, _)| name)
    }

    /// Fails unless its client is served in the allowed zone.
    pub fn serves(&self, cluster: &Cluster) -> TestResult {
        let script = format!("WAIT=170; {}", self.client);
        let output = in_zone(cluster.node(self.client_node)?, CLIENT, &script)?;
        output.ok()?.says(self.answer).map(drop)
    }

    /// Fails unless the service's node denies the same client in another zone.
    pub fn refuses(&self, cluster: &Cluster) -> TestResult {
        self.refuses_as(cluster, self.zone)
    }

    /// The same while its socket belongs to `owner`.
    pub fn refuses_as(&self, cluster: &Cluster, owner: u64) -> TestResult {
        let node = cluster.node(self.node)?;
        let mark = node.kernel_mark();
        let script = format!("WAIT=8; {}", self.client);
        in_zone(cluster.node(self.client_node)?, INTRUDER, &script)?.says_not(self.answer)?;
        denied(node, mark, INTRUDER, owner).map(drop)
    }

    /// Fails unless it has processes, all of them in its zone.
    pub fn is_confined(&self, processes: &Processes) -> TestResult {
        let zones = processes.zones(self.name());
        check_eq!(zones, [self.zone], "zones of {}", self.unit);
        Ok(())
    }
}

/// Checks every service, and fails with all that went wrong.
fn each<'a>(
    services: impl IntoIterator<Item = &'a Service>,
    check: impl Fn(&Service) -> TestResult,
) -> TestResult {
    let mut failures = Vec::new();
    for service in services {
        match check(service) {
            Err(Failure::Failed(text)) => failures.push(format!("{}: {text}", service.unit)),
            other => other?,
        }
    }
    check!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// Waits until the services listen whose units do not tell systemd when they are ready.
pub fn wait_listening(cluster: &Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    let on_colby: Vec<u16> = [873, 11211].into_iter().chain(8001..=8009).collect();
    for (node, ports) in [(munster, &[5232, 9100][..]), (colby, &on_colby)] {
        until(&format!("{} to listen on {ports:?}", node.name), || {
            let sockets = node.run(&["ss", "-Htln"])?.ok()?.stdout;
            Ok((ports.iter()).all(|port| sockets.contains(&format!(":{port} "))))
        })?;
    }
    Ok(())
}

/// Each service serves the allowed zone, and is in its own.
pub fn serve(cluster: &Cluster, services: &[Service]) -> TestResult {
    wait_listening(cluster)?;
    each(services, |service| service.serves(cluster))?;
    for node in machines(cluster)? {
        let processes = Processes::of(node)?;
        // An instance of micro-httpd ends with its connection.
        let lasting = |service: &&Service| service.unit != MICRO_HTTPD.unit;
        let here = services.iter().filter(|service| service.node == node.name);
        each(here.filter(lasting), |service| {
            service.is_confined(&processes)
        })?;
    }
    Ok(())
}

/// Each service is out of reach of another zone.
pub fn refuse(cluster: &Cluster, services: &[Service]) -> TestResult {
    each(services, |service| service.refuses(cluster))
}

/// HAProxy listens on two ports, and the rule names one.
pub fn other_port(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    munster.run(&["ss", "-Htln"])?.says(":8404 ")?;
    let mark = munster.kernel_mark();
    in_zone(colby, CLIENT, "curl -sS munster:8404")?.exits_with(7)?;
    denied(munster, mark, CLIENT, 22)?;
    in_zone(colby, CLIENT, "curl -sS munster:8080")?
        .says(WEB_PAGE)
        .map(drop)
}

/// A machine outside the cluster reaches the web server only through the balancer.
pub fn from_outside(cluster: &mut Cluster) -> TestResult {
    let (munster, gateway) = (cluster.node("munster")?, cluster.node("gateway")?);
    let mark = munster.kernel_mark();
    gateway.sh("curl -sS -m 8 munster")?.says_not(WEB_PAGE)?;
    denied(munster, mark, "outside", 20)?;
    gateway
        .sh("curl -sS munster:8080/price")?
        .says(PRICE)
        .map(drop)
}
