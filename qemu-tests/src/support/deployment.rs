//! Deploys DSI on booted nodes with an administrator's commands: loads the module, creates the cluster, and starts the
//! server and the managers. Suites that need servers start here.

use serde_json::Value;

use crate::support::enrol::status;
use crate::support::policies::until;
use dsi_harness::cluster::{Cluster, address6};
use dsi_harness::fault::Failure;
use dsi_harness::images::GUEST_MODULE;
use dsi_harness::node::{Node, Output, PATIENCE, Process};

/// Port of the server in the tests' clusters.
pub const PORT: u16 = 7430;

/// The control plane of a cluster.
pub struct Control {
    /// Name of the node with the server and the administrator.
    pub server: String,
    /// The server.
    pub ssd: Process,
    /// The managers, in the order in which they joined.
    pub smd: Vec<(String, Process)>,
    families: Families,
}

/// By what addresses nodes join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Families {
    /// Those that `smd join` finds by itself.
    Found,
    /// IPv4 and IPv6, given by name.
    Both,
}

/// Loads the module on a node, with parameters.
pub fn insmod(node: &Node, parameters: &[&str]) -> Result<Output, Failure> {
    let mut argv = vec!["insmod", GUEST_MODULE];
    argv.extend(parameters);
    node.run(&argv)?.ok()
}

impl Control {
    /// Makes a cluster whose server runs on `server`, and joins the nodes with these SnIDs. The module has to be loaded.
    pub fn start(
        cluster: &Cluster,
        server: &str,
        members: &[(&str, u32)],
        families: Families,
    ) -> Result<Self, Failure> {
        Self::start_with(cluster, server, members, families, &[], "")
    }

    /// The same with the transport `direct`, for suites that count frames on the wire: no path can move into the tunnel.
    pub fn start_direct(
        cluster: &Cluster,
        server: &str,
        members: &[(&str, u32)],
        families: Families,
    ) -> Result<Self, Failure> {
        let direct = ["--transport", "direct"];
        Self::start_with(cluster, server, members, families, &direct, "")
    }

    /// The same with options for `cluster init`, and lines for the top of the server's configuration.
    pub fn start_with(
        cluster: &Cluster,
        server: &str,
        members: &[(&str, u32)],
        families: Families,
        init_options: &[&str],
        settings: &str,
    ) -> Result<Self, Failure> {
        let on = cluster.node(server)?;
        let address = format!("{}:{PORT}", on.ip);
        let init = ["dsictl", "cluster", "init", "telecom", "--server", &address];
        let mut created = on.run(&[&init[..], init_options].concat())?;
        // An earlier release has only the transport `direct`.
        if created.stderr.contains("unexpected argument '--transport'") {
            created = on.run(&init)?;
        }
        created.ok()?;
        without_fail_safe(on)?;
        if !settings.is_empty() {
            let insert = format!("1i {settings}");
            on.run(&["sed", "-i", &insert, SETTINGS])?.ok()?;
        }
        let ssd = start_ssd(on)?;
        wait_serving(on)?;
        let mut control = Self {
            server: server.into(),
            ssd,
            smd: Vec::new(),
            families,
        };
        for (name, snid) in members {
            control.join(cluster, name, *snid)?;
        }
        Ok(control)
    }

    /// Admits a node: a token from the administrator, carried to the node, spent there.
    pub fn join(&mut self, cluster: &Cluster, name: &str, snid: u32) -> Result<(), Failure> {
        let node = cluster.node(name)?;
        let token = self
            .dsictl(
                cluster,
                &["node", "join-token", name, "--snid", &snid.to_string()],
            )?
            .ok()?
            .stdout;
        node.write_mode("/root/join.token", token, 0o600)?;
        let [v4, v6] = [node.ip.to_string(), address6(node.index).to_string()];
        let mut argv = vec!["smd", "join", "--token-file", "/root/join.token"];
        if self.families == Families::Both {
            argv.extend(["--address", &v4, "--address", &v6]);
        }
        node.run(&argv)?.ok()?.says(&format!("{v4}, {v6}"))?;
        let smd = start_smd(node)?;
        self.smd.push((name.into(), smd));
        wait_for_keys(node)?;
        self.wait_connected(cluster, name)
    }

    /// Waits until the server counts a node as connected, with its keys in its kernel.
    pub fn wait_connected(&self, cluster: &Cluster, name: &str) -> Result<(), Failure> {
        wait_connected(cluster.node(&self.server)?, name)
    }

    /// Waits until a server that has just been started counts these nodes as connected.
    pub fn wait_reconnected(&self, cluster: &Cluster, names: &[&str]) -> Result<(), Failure> {
        // Its log is much cheaper to follow than `dsictl` is to poll.
        for _ in names {
            self.ssd.wait_line("manager connected")?;
        }
        (names.iter()).try_for_each(|name| self.wait_connected(cluster, name))
    }

    /// The administrator's command, on the server's node.
    pub fn dsictl(&self, cluster: &Cluster, args: &[&str]) -> Result<Output, Failure> {
        let mut argv = vec!["dsictl"];
        argv.extend(args);
        Ok(cluster
            .node(&self.server)?
            .command(&argv)
            .timeout(PATIENCE)
            .run()?)
    }

    /// Applies a policy of the examples and waits until every node has it in its kernel.
    pub fn apply(&self, cluster: &Cluster, file: &str) -> Result<Output, Failure> {
        let applied = self.dsictl(cluster, &["policy", "apply", "--timeout", "170s", file])?;
        // A manager that a test has just restarted may not have reconnected yet.
        if applied.code == Some(6) && applied.stderr.contains("(offline)") {
            let verify = ["dsictl", "policy", "apply", "--if-changed", file];
            cluster.node(&self.server)?.poll(&verify, "")?;
            return Ok(applied);
        }
        applied.ok()
    }

    /// Writes a policy to a file on the server's node and applies it, unless the file already has this text. The suite must
    /// apply no other file.
    pub fn ensure_policy(&self, cluster: &Cluster, file: &str, text: &str) -> Result<(), Failure> {
        let server = cluster.node(&self.server)?;
        if server.read(file).is_ok_and(|old| old == text.as_bytes()) {
            return Ok(());
        }
        server.write(file, text)?;
        self.apply(cluster, file).map(drop)
    }
}

/// Waits until the server on a node answers. It polls `dsictl` only once the port is open, because that slows the start.
pub fn wait_serving(node: &Node) -> Result<(), Failure> {
    let port = format!(":{PORT:04X}");
    let is_listener = |line: &str| {
        let fields: Vec<_> = line.split_whitespace().collect();
        matches!(fields[..], [_, local, _, "0A", ..] if local.ends_with(&port))
    };
    until("the server to listen", || {
        let sockets = [node.read("/proc/net/tcp")?, node.read("/proc/net/tcp6")?].concat();
        Ok(String::from_utf8_lossy(&sockets).lines().any(is_listener))
    })?;
    node.poll(&["dsictl", "status"], "telecom").map(drop)
}

/// Waits until a node's module has label keys. Unlike [`wait_connected`], this starts no process in a guest.
pub fn wait_for_keys(node: &Node) -> Result<(), Failure> {
    until(&format!("the keys of {}", node.name), || {
        Ok(status(node)?["key-epoch"].as_u64() > Some(0))
    })
}

/// Waits until the server counts a node as connected, with its keys in its kernel. It is asked from where the administrator is.
pub fn wait_connected(administrator: &Node, name: &str) -> Result<(), Failure> {
    until(&format!("{name} to be connected"), || {
        let list = ["dsictl", "--json", "node", "list"];
        let output = administrator.command(&list).timeout(PATIENCE).run()?;
        // A server that is just being started has no list yet.
        let list: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
        let mut nodes = list["nodes"].as_array().into_iter().flatten();
        Ok(nodes.any(|node| {
            node["name"] == name
                && node["connected"] == true
                && node["key_epoch"].as_u64().is_some_and(|epoch| epoch > 0)
        }))
    })
}

/// Where a server has its configuration.
pub const SETTINGS: &str = "/var/lib/dsi/server/ssd.toml";

/// Has the server of a node, which does not run yet, take policies that cut off SSH: the harness reaches its nodes without a
/// network, and few policies here say anything of administrators.
pub fn without_fail_safe(node: &Node) -> Result<(), Failure> {
    let none = "s/^fail_safe_ports = .*/fail_safe_ports = []/";
    node.run(&["sed", "-i", none, SETTINGS])?.ok().map(drop)
}

/// Starts the server.
pub fn start_ssd(node: &Node) -> Result<Process, Failure> {
    node.spawn("ssd", &["ssd"])
}

/// Starts the manager of a node that has joined.
pub fn start_smd(node: &Node) -> Result<Process, Failure> {
    node.spawn("smd", &["smd", "run"])
}
