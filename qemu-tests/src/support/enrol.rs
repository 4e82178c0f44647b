//! Configures the module without servers, giving nodes their IDs and label keys as a manager would. The keys are
//! derived from the documentation, independently of the product. Suites that test the netlink specification use the
//! kernel's own client.

use std::fmt::Display;
use std::hash::Hasher;

use serde_json::Value;
use siphasher::sip::SipHasher24;

use crate::support::deployment::insmod;
use dsi_harness::cluster::{Cluster, address6};
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, Output};

/// The cluster's UUID in suites without servers.
pub const CLUSTER: &str = "6f1c1a52b0a64c0a9f0e3d5a7c21e001";
/// Where the kernel's own client is in the guest.
pub const YNL_DO: &str = "/opt/dsi/libexec/ynl-do";
/// Where ours is, for scripts.
const NETLINK: &str = "/opt/dsi/bin/dsi-netlink";

/// A shell's script that is run by a process of a zone.
pub fn in_zone(zone: impl Display, script: &str) -> String {
    format!(
        "{NETLINK} \"[\\\"task-set\\\", {{\\\"pid\\\": $$, \\\"scid\\\": {zone}}}]\" >/dev/null && {script}"
    )
}

/// Copies programs to `/srv/zoneZONE` for each zone, and labels the copies.
pub fn label_copies(node: &Node, zones: &[&str], programs: &[&str]) -> Result<(), Failure> {
    let (zones, programs) = (zones.join(" "), programs.join(" "));
    let script = format!(
        "for zone in {zones}; do
           install -D -t /srv/zone$zone {programs} && setfattr -n security.dsi -v $zone /srv/zone$zone/* || exit
         done"
    );
    node.run(&["sh", "-c", &script])?.ok().map(drop)
}

/// SipHash-2-4 over 64-bit words.
pub fn siphash(key: &[u8; 16], words: &[u64]) -> u64 {
    let mut hasher = SipHasher24::new_with_key(key);
    let mut bytes = Vec::with_capacity(words.len() * 8);
    words
        .iter()
        .for_each(|word| bytes.extend(word.to_le_bytes()));
    hasher.write(&bytes);
    hasher.finish()
}

/// The receive secret of a node in an epoch, made up for tests.
pub fn secret(snid: u32, epoch: u8) -> [u8; 16] {
    std::array::from_fn(|i| (snid as u8).wrapping_mul(37) ^ epoch.wrapping_mul(91) ^ (i as u8))
}

/// The key of the direction `from` to `to`.
pub fn pair_key(from: u32, to: u32, epoch: u8) -> [u8; 16] {
    let secret = secret(to, epoch);
    let half = |number: u64| siphash(&secret, &[u64::from(from) << 8 | number]).to_le_bytes();
    let mut key = [0; 16];
    key[..8].copy_from_slice(&half(1));
    key[8..].copy_from_slice(&half(2));
    key
}

/// Bytes as requests have them.
pub fn hex(bytes: &[u8]) -> String {
    format!("hex:{}", hex::encode(bytes))
}

/// Sends netlink requests, `["operation", {attributes}]`. Ends with 1 at the first that the kernel refuses, with its words.
pub fn tell(node: &Node, requests: &[Value]) -> Result<Output, Failure> {
    Ok(node.netlink(requests, false)?)
}

/// The same, going on after a refusal; returns the answers, those of refusals with the key `refused`.
pub fn tell_all(node: &Node, requests: &[Value]) -> Result<Vec<Value>, Failure> {
    answers(node, node.netlink(requests, true)?)
}

/// As [`tell`], by the kernel's own client, which knows the family by its specification alone. It takes seconds to start.
pub fn ynl(node: &Node, requests: &[Value]) -> Result<Output, Failure> {
    Ok(node.command(&[YNL_DO]).stdin(lines(requests)).run()?)
}

/// As [`tell_all`], by the kernel's own client.
pub fn ynl_all(node: &Node, requests: &[Value]) -> Result<Vec<Value>, Failure> {
    let client = node.command(&[YNL_DO, "--all"]);
    answers(node, client.stdin(lines(requests)).run()?)
}

fn lines(requests: &[Value]) -> String {
    let lines = requests.iter().map(|request| format!("{request}\n"));
    lines.collect()
}

fn answers(node: &Node, output: Output) -> Result<Vec<Value>, Failure> {
    let output = output.ok()?;
    let answers: Result<Vec<Value>, _> = output.stdout.lines().map(serde_json::from_str).collect();
    answers.map_err(|error| Failure::new(format!("{}: {error}: {}", node.name, output.stdout)))
}

/// The module's state, as its netlink family tells it.
pub fn status(node: &Node) -> Result<Value, Failure> {
    let output = tell(node, &[serde_json::json!(["status-get", {}])])?.ok()?;
    serde_json::from_str(&output.stdout)
        .map_err(|error| Failure::new(format!("{}: status: {error}: {}", node.name, output.stdout)))
}

/// Has the kernel's log tell each refusal. As shipped, the module tells ten of a kind in five seconds, which a fast host gets
/// through: then a test waits in vain for the line of the eleventh.
const TELL_ALL: &str = "log_lines=1000000";

/// Loads the module, with parameters, so that no refusal is missing from the kernel's log.
pub fn load(node: &Node, parameters: &[&str]) -> Result<Output, Failure> {
    insmod(node, &[parameters, &[TELL_ALL]].concat())
}

/// Unloads the module.
pub fn unload(node: &Node) -> Result<Output, Failure> {
    node.run(&["rmmod", "dsm"])?.ok()
}

/// A node's addresses of both families; the IPv6 one follows from its SnID, as its IPv4 one does.
pub fn addresses(snid: u32, address: &str) -> [String; 2] {
    [address.to_owned(), address6(snid as u8).to_string()]
}

/// The requests that make a node with SnID `own` a member of a cluster of these nodes (SnID, IPv4 address).
pub fn requests(own: u32, members: &[(u32, String)], epoch: u8) -> Vec<Value> {
    let mut requests =
        vec![serde_json::json!(["config-set", {"snid": own, "cluster": format!("hex:{CLUSTER}")}])];
    for (snid, address) in members {
        let mut node = serde_json::json!({"snid": snid, "address": addresses(*snid, address)});
        if *snid != own {
            node["key-epoch"] = epoch.into();
            node["tx-key"] = hex(&pair_key(own, *snid, epoch)).into();
        }
        requests.push(serde_json::json!(["node-set", node]));
    }
    requests.push(serde_json::json!(["key-set", {"epoch": epoch, "secret": hex(&secret(own, epoch)), "active": 1}]));
    requests
}

/// SnIDs (their indices) and addresses of these nodes.
pub fn members(cluster: &Cluster, names: &[&str]) -> Result<Vec<(u32, String)>, Failure> {
    names
        .iter()
        .map(|name| {
            cluster
                .node(name)
                .map(|node| (u32::from(node.index), node.ip.to_string()))
                .map_err(Failure::from)
        })
        .collect()
}

/// Makes these nodes, whose modules are loaded, one cluster without a policy.
pub fn enrol(cluster: &Cluster, names: &[&str], epoch: u8) -> Result<(), Failure> {
    let members = members(cluster, names)?;
    for name in names {
        let node = cluster.node(name)?;
        tell(node, &requests(u32::from(node.index), &members, epoch))?.ok()?;
    }
    Ok(())
}

/// Whether labelling a file also needs `CAP_SYS_ADMIN`, because the kernel lacks the hook that waives it.
pub fn labelling_needs_sys_admin(node: &Node) -> Result<bool, Failure> {
    // The line of a module's symbol ends in the module's name.
    let found = node.run(&[
        "grep",
        "-q",
        "inode_xattr_skipcap[_0-9]*$",
        "/proc/kallsyms",
    ])?;
    Ok(found.code == Some(1))
}
