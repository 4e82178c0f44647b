//! Two tenants with one image reach only their own databases, on each kind of network.

use super::super::docker::clients::Client::{self, Container};
use super::{DEFAULT, DOCKER, ENGINES, Engine, NORTH, SHOP, SOUTH, denials, machines, run};
use dsi_harness::cluster::Cluster;
use dsi_harness::node::Node;
use dsi_harness::suite::TestResult;

const COMPOSE: &str = include_str!("../../../../guest/containers/compose.yaml");

/// The databases' ScIDs, which are also the last bytes of their addresses.
const NORTH_DB: u16 = 11;
const SOUTH_DB: u16 = 21;

/// Runs a test, which also fails if anything is denied meanwhile but a tenant at the other's database.
pub fn audited(cluster: &Cluster, test: impl FnOnce([&Node; 2]) -> TestResult) -> TestResult {
    let marks = cluster.console_marks();
    test(machines(cluster)?)?;
    let across: [&[&str]; 2] = [&[" sscid=10 ", " tscid=21 "], &[" sscid=20 ", " tscid=11 "]];
    denials::only(cluster, &marks, &across)
}

/// Where the clients of an engine run: their node, and what follows the tenant in their names.
#[derive(Clone, Copy)]
struct Clients<'a>(&'a Node, Engine, &'a str);

impl Clients<'_> {
    /// Only its own tenant reaches the database `db`, which is at `address` on the node `server`.
    fn only_owner_reaches(self, db: u16, address: String, server: &Node) -> TestResult {
        let Self(node, engine, role) = self;
        let mut tenants = [("north", NORTH), ("south", SOUTH)];
        if db == SOUTH_DB {
            tenants.reverse();
        }
        let [owner, other] = tenants.map(|(name, _)| format!("{}/{name}-{role}", engine.name));
        let (address, zones) = ([address], [tenants[1].1, &db.to_string()]);
        let owner: Client<'_> = Container(node, &owner);
        // The server may still be starting.
        owner.wait_for(&address)?;
        owner.reaches(&address)?;
        Container(node, &other).is_denied(&address, server, zones)
    }

    /// The same for both databases of an engine, at their published ports.
    fn published(self, engine: Engine, server: &Node) -> TestResult {
        [NORTH_DB, SOUTH_DB].into_iter().try_for_each(|db| {
            let address = format!("{}:{}", server.ip, engine.ports + db);
            self.only_owner_reaches(db, address, server)
        })
    }
}

pub fn direct(nodes: [&Node; 2]) -> TestResult {
    for node in nodes {
        for engine in ENGINES {
            for db in [NORTH_DB, SOUTH_DB] {
                let address = format!("{}.{db}:5432", engine.net);
                Clients(node, engine, "app").only_owner_reaches(db, address, node)?;
            }
        }
    }
    Ok(())
}

/// To the other node within each engine and between the engines, and to the client's own node.
pub fn published([munster, colby]: [&Node; 2]) -> TestResult {
    let [docker, podman] = ENGINES;
    for (engine, other) in [(docker, podman), (podman, docker)] {
        Clients(munster, engine, "app").published(engine, colby)?;
        Clients(colby, engine, "app").published(engine, munster)?;
        Clients(munster, engine, "app").published(other, colby)?;
        Clients(colby, engine, "app").published(engine, colby)?;
    }
    Ok(())
}

/// north has a rule for port 53, and south has none.
pub fn names(cluster: &mut Cluster) -> TestResult {
    let (colby, marks) = (cluster.node("colby")?, cluster.console_marks());
    for Engine { name, net, .. } in ENGINES {
        let address = format!("{net}.{NORTH_DB}");
        let [north, south] = ["north", "south"].map(|tenant| format!("{name}/{tenant}-app"));
        Container(colby, &north).reaches(&["north-db:5432".to_owned()])?;
        let look_up = "nslookup -type=a north-db.";
        Container(colby, &north).sh(look_up)?.says(&address)?;
        let mark = colby.kernel_mark();
        Container(colby, &south).sh(look_up)?.says_not(&address)?;
        denials::denied(colby, mark, SOUTH, DEFAULT)?;
    }
    denials::only(cluster, &marks, &[&[" sscid=20 ", " tscid=2 ", ":53 "]])
}

/// Clients on munster's own network, and a server on colby's.
pub fn host_network([munster, colby]: [&Node; 2]) -> TestResult {
    let servers =
        "dsi-traffic tcp-server --bind 0.0.0.0:5432 & dsi-traffic udp-server --bind 0.0.0.0:5432";
    for engine in ENGINES {
        let Engine { name, net, .. } = engine;
        run(
            colby,
            &format!(
                "{name} run -d --name north-db-host --stop-signal KILL --network host {SHOP} sh -c '{servers}'"
            ),
        )?;
        for tenant in ["north", "south"] {
            let start = format!("sh -e /root/client.sh {name} {tenant}-host --network host");
            run(munster, &start)?;
        }
        let (on_host, on_bridge) = (
            Clients(munster, engine, "host"),
            Clients(colby, engine, "app"),
        );
        on_host.only_owner_reaches(NORTH_DB, format!("{}:5432", colby.ip), colby)?;
        on_bridge.only_owner_reaches(NORTH_DB, format!("{net}.1:5432"), colby)?;
        on_host.only_owner_reaches(SOUTH_DB, format!("{net}.{SOUTH_DB}:5432"), munster)?;
        on_host.published(engine, munster)?;
        run(colby, &format!("{name} rm --force north-db-host"))?;
        run(munster, &format!("{name} rm --force north-host south-host"))?;
    }
    Ok(())
}

pub fn compose([munster, colby]: [&Node; 2]) -> TestResult {
    colby.write("/root/north/compose.yaml", COMPOSE)?;
    let compose = |command| run(colby, &format!("cd /root/north; docker compose {command}"));
    compose("up --detach --pull never")?;
    let published = format!("{}:7011", colby.ip);
    Clients(munster, DOCKER, "app").only_owner_reaches(NORTH_DB, published, colby)?;
    compose("exec -T app dsi-traffic tcp-client --to db:5432 --timeout-ms 60000")?;
    compose("down").map(drop)
}
