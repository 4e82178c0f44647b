//! The service that rereads the interfaces after each change, and passes the result on.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::mem::replace;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dsi_api::v1::{AddressReport, from_manager};
use dsi_engine::network::MAX_PRIVATE;
use dsi_netlink::Netlink;
use dsi_node::config::AddressSettings;
use dsi_node::files::NodeDescription;
use ipnet::IpNet;
use procfs::ProcResult;
use procfs::process::{FDTarget, Process};
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, sleep_until};

use crate::network::interfaces::classify::Inventory;
use crate::network::interfaces::rtnetlink::{self, Changes};
use crate::network::pods::{Found, Pods, Setup};
use crate::runtime::service_link::{LinkEvent, ServiceLink};

/// Interface changes within this time after the first change are handled in one scan.
const DEBOUNCE: Duration = Duration::from_millis(50);

/// After a scan, the next one waits this many times as long as the scan took. This bounds the cost of constant change.
const REST: u32 = 5;

/// The pause after an error in watching the interfaces.
const RETRY: Duration = Duration::from_secs(2);

/// The kubelet creates one of these cgroups, depending on its cgroup driver, before it starts any pod.
const POD_CGROUPS: [&str; 2] = ["/sys/fs/cgroup/kubepods.slice", "/sys/fs/cgroup/kubepods"];

/// A change of addresses that affects the connection to the server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AddressChange {
    /// One of this process's connections is from an address that was removed.
    pub(crate) broke_connection: bool,
}

/// The service that watches this node's interfaces.
#[derive(Clone)]
pub(crate) struct Watcher {
    pub(crate) node: NodeDescription,
    pub(crate) settings: watch::Receiver<AddressSettings>,
    pub(crate) link: ServiceLink,
    pub(crate) private_networks: watch::Sender<Vec<IpNet>>,
    pub(crate) changes: mpsc::Sender<AddressChange>,
    pub(crate) pods: Arc<Pods>,
}

/// The result of reading the interfaces.
struct Scan {
    report: AddressReport,
    found: Found,
    /// Why rules would miss the traffic of this node's pods.
    warning: Option<&'static str>,
    /// The addresses that a connection can use, reported or not.
    routable: BTreeSet<IpAddr>,
    /// The devices whose routes matter.
    devices: BTreeSet<u32>,
}

impl Watcher {
    pub(crate) async fn run(mut self) {
        loop {
            let Err(error) = self.follow().await;
            tracing::error!(%error, "cannot read this node's interfaces; retrying");
            let text = format!("cannot read this node's interfaces: {error}");
            self.link.server.set_error(text);
            sleep(RETRY).await;
        }
    }

    async fn follow(&mut self) -> io::Result<Infallible> {
        let changes = Changes::subscribe()?;
        let mut last: Option<Scan> = None;
        let mut inputs = self.inputs();
        // The module instance into which the last scan's private networks were loaded.
        let mut loaded = None;
        let (mut due, mut earliest) = (Some(Instant::now()), Instant::now());
        let (no_devices, mut setup) = (BTreeSet::new(), self.pods.setup.subscribe());
        loop {
            let devices = last.as_ref().map_or(&no_devices, |scan| &scan.devices);
            tokio::select! {
                changed = changes.next(devices) => changed?,
                Ok(()) = self.settings.changed() => {}
                Ok(()) = setup.changed() => {}
                () = self.pods.rescan.notified() => {
                    due = Some(Instant::now());
                    continue;
                }
                Ok(()) = self.link.state.changed() => {
                    let new = self.inputs();
                    if replace(&mut inputs, new) == inputs {
                        continue;
                    }
                }
                event = self.link.server.next() => {
                    if let (LinkEvent::Connected, Some(scan)) = (event, &last) {
                        self.report(scan);
                    }
                    continue;
                }
                () = sleep_until(due.unwrap_or(earliest)), if due.is_some() => {
                    let (started, (module, known)) = (Instant::now(), inputs.clone());
                    let (settings, setup) = (self.settings.borrow().clone(), setup.borrow().clone());
                    let has_kubelet = self.pods.has_kubelet.load(Ordering::Relaxed);
                    let scan = spawn_blocking(move || Scan::read(&known, settings, &setup, has_kubelet)).await??;
                    (due, earliest) = (None, Instant::now() + started.elapsed() * REST);
                    if devices.is_empty() && !scan.devices.is_empty() {
                        changes.include_routes()?;
                        // A route may have changed between the scan and the subscription.
                        due = Some(earliest);
                    }
                    if *self.private_networks.borrow() != scan.found.private {
                        self.private_networks.send_replace(scan.found.private.clone());
                        loaded = None;
                    }
                    if module.is_none() || last.is_none() {
                        self.link.server.set_error("");
                        loaded = None;
                    }
                    if last.as_ref().is_some_and(|it| it.warning != scan.warning) {
                        loaded = None;
                    }
                    if module.is_some() && loaded != module {
                        match self.load_private(&scan).await? {
                            true => loaded = module,
                            false => due = due.or(Some(earliest + RETRY)),
                        }
                    }
                    let mapped = self.link.state.borrow().networks_of(self.node.snid);
                    self.pods.found(started.into_std(), scan.found.clone(), &mapped);
                    self.announce(last.as_ref(), &scan).await?;
                    last = Some(scan);
                    continue;
                }
            }
            let soon = earliest.max(Instant::now() + DEBOUNCE);
            due = Some(due.map_or(soon, |due| due.min(soon)));
        }
    }

    /// The loaded module, and the addresses that the cluster knows this node by.
    fn inputs(&self) -> (Option<u64>, Vec<IpAddr>) {
        let state = self.link.state.borrow();
        let mapped = (state.peers.iter()).filter_map(|peers| peers.map.nodes.get(&self.node.snid));
        let known = self.node.addresses.iter().chain(mapped.flatten());
        (state.module, known.copied().collect())
    }

    fn report(&self, scan: &Scan) {
        let report = from_manager::Body::Addresses(scan.report.clone());
        self.link.server.send(report);
    }

    /// Passes what has changed on to the server and to the state machine.
    async fn announce(&self, last: Option<&Scan>, scan: &Scan) -> io::Result<()> {
        if last.is_none_or(|last| last.report != scan.report) {
            let AddressReport {
                addresses, routed, ..
            } = &scan.report;
            tracing::info!(?addresses, ?routed, "this node's addresses");
            self.report(scan);
        }
        let Some(last) = last else { return Ok(()) };
        let removed = &last.routable - &scan.routable;
        let broke_connection =
            !removed.is_empty() && spawn_blocking(move || is_connected_from(&removed)).await?;
        if broke_connection || !scan.routable.is_subset(&last.routable) {
            // The receiver is gone only at shutdown.
            let _ = self.changes.send(AddressChange { broke_connection }).await;
        }
        Ok(())
    }

    /// Loads the private networks into the module, and sets the error text. Returns false if a retry may help.
    async fn load_private(&self, scan: &Scan) -> io::Result<bool> {
        let private = &scan.found.private;
        // If there are more private networks than the module accepts, the largest are kept.
        let mut networks = private.clone();
        networks.sort_by_key(|it| Reverse(it.max_prefix_len() - it.prefix_len()));
        networks.truncate(MAX_PRIVATE);
        let result =
            spawn_blocking(move || Netlink::open()?.private_networks_set(&networks)).await?;
        let (text, is_done) = match result {
            Ok(()) if private.len() > MAX_PRIVATE => (
                format!(
                    "this node has more than {MAX_PRIVATE} private networks; list their enclosing ranges in \
                     `private_networks` in smd.toml"
                ),
                true,
            ),
            Err(error) => (format!("cannot load the private networks: {error}"), false),
            Ok(()) => (scan.warning.unwrap_or_default().to_owned(), true),
        };
        if text.is_empty() {
            tracing::debug!(?private, "loaded the private networks");
        } else {
            tracing::error!("{text}");
        }
        self.link.server.set_error(text);
        Ok(is_done)
    }
}

impl Scan {
    fn read(
        known: &[IpAddr],
        mut settings: AddressSettings,
        setup: &Setup,
        has_kubelet: bool,
    ) -> io::Result<Self> {
        // Read the addresses before the devices, so that each address's device is in the list of devices.
        let addresses = rtnetlink::addresses_with_link_local()?;
        let usable = addresses.iter().filter(|it| !it.is_tentative());
        let usable = usable.map(|it| it.address.addr());
        let routable = usable.filter(|it| rtnetlink::is_global(*it)).collect();
        let mut inventory = Inventory::new(rtnetlink::links()?, addresses, known);
        let devices = inventory.routed_devices();
        let has_kubelet = has_kubelet || POD_CGROUPS.iter().any(|path| Path::new(path).exists());
        let routes = rtnetlink::routes(&devices)?;
        inventory.lists_pods = setup.is_listed;
        inventory.knows_pods = setup.is_listed && !setup.has_refusals && has_kubelet;
        inventory.has_calico_maps = has_kubelet && has_calico_maps();
        (settings.private_networks).extend(setup.services.iter().filter(|_| has_kubelet));
        let settings = &settings;
        let (report, private) = inventory.classify(&routes, settings, has_kubelet);
        let pods = has_kubelet.then(|| inventory.pods(&routes, settings));
        let warning = has_kubelet.then(|| inventory.kubernetes_warning(&routes, settings));
        Ok(Self {
            found: Found {
                has_kubelet,
                routes: pods.unwrap_or_default(),
                private,
            },
            warning: warning.flatten(),
            report,
            routable,
            devices,
        })
    }
}

/// Whether Calico has pinned the BPF maps with which it translates Services. It removes them when it leaves that mode.
fn has_calico_maps() -> bool {
    let mut maps = std::fs::read_dir("/sys/fs/bpf/tc/globals")
        .into_iter()
        .flatten()
        .flatten();
    maps.any(|it| {
        it.file_name()
            .as_encoded_bytes()
            .starts_with(b"cali_v4_nat_fe")
    })
}

/// Whether this process has a TCP connection from one of these addresses. The kernel keeps such a connection open after
/// its address is removed. Assumes so if /proc cannot be read, because a needless reconnection is harmless.
fn is_connected_from(addresses: &BTreeSet<IpAddr>) -> bool {
    let check = || {
        let process = Process::myself()?;
        let mut sockets = process.tcp()?;
        // The file is missing if IPv6 is disabled.
        sockets.extend(process.tcp6().unwrap_or_default());
        sockets.retain(|it| addresses.contains(&it.local_address.ip().to_canonical()));
        let is_own = |inode| sockets.iter().any(|it| it.inode == inode);
        let mut descriptors = process.fd()?.flatten();
        ProcResult::Ok(
            descriptors.any(|it| matches!(it.target, FDTarget::Socket(inode) if is_own(inode))),
        )
    };
    check().unwrap_or(true)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn own_connection_is_found_by_its_local_address() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        assert!(is_connected_from(
            &[stream.local_addr().unwrap().ip()].into()
        ));
        assert!(!is_connected_from(&[[192, 0, 2, 77].into()].into()));
    }
}
