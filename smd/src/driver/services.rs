//! The optional services (gossip, relay and metrics): starts them, updates their state, and replaces them on a reload.

use dsi_engine::Phase;
use dsi_node::config::{Config, IdentitySettings};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::event_loop::Driver;
use crate::machine::{Event, Machine};
use crate::membership::boot::Follower;
use crate::membership::cluster::gossip::Gossip;
use crate::membership::cluster::relay::{Relay, RelayState};
use crate::network::mesh::Mesh;
use crate::network::perimeter::{self, Perimeter};
use crate::network::pods::Filter;
use crate::runtime::service_link::NodeState;
use crate::runtime::supervisor::{Service, ServiceHandle};
use crate::zone_identity::{Conditions, Workload};

impl<F: FnOnce()> Driver<F> {
    pub(super) fn start_gossip(&mut self) {
        let gossip = Gossip {
            port: self.config.revocation_port,
            ..self.gossip.clone()
        };
        self.gossiping = match gossip.port {
            0 => ServiceHandle::default(),
            _ => Service::announce("revocation", &self.metrics).keep(move || gossip.clone().run()),
        };
    }

    pub(super) fn start_relay(&mut self) {
        self.relaying = ServiceHandle::default();
        let Some(address) = self.config.relay_listen else {
            return;
        };
        let relay = Relay {
            address,
            cluster: self.gossip.node.cluster,
            directory: self.directory.clone(),
            servers: self.servers.subscribe(),
            stock: self.stock.subscribe(),
            clock: self.gossip.clock.clone(),
            pause: self.gossip.pause,
            metrics: self.metrics.clone(),
        };
        self.relaying = Service::announce("relay", &self.metrics).keep(move || relay.clone().run());
    }

    pub(super) fn start_perimeter(&self) -> ServiceHandle {
        let perimeter = Perimeter {
            snid: self.gossip.node.snid,
            link: self.links.link("perimeter"),
            pods: self.pods.clone(),
            tcp_ports: self.open_ports.subscribe(),
            marker: self
                .marker
                .as_ref()
                .map(|it| it.with_file_name("perimeter")),
            poll: self.gossip.pause,
        };
        Service::announce("perimeter", &self.metrics).keep(move || perimeter.clone().run())
    }

    pub(super) fn start_pod_filter(&self) -> ServiceHandle {
        let filter = Filter::new(
            self.gossip.node.snid,
            self.pods.clone(),
            self.links.link("pod-filter"),
            self.directory.path(),
            self.marker.as_ref().and_then(|marker| marker.parent()),
            self.gossip.pause,
        );
        Service::announce("pod-filter", &self.metrics).keep(move || filter.clone().run())
    }

    pub(super) fn start_boot_follower(&self) -> Option<ServiceHandle> {
        let follower = Follower {
            boot: self.boot.clone()?,
            cluster: self.gossip.node.cluster,
            node_directory: self.directory.path().to_owned(),
            stored: self.links.stored_version.subscribe(),
            policy_link: self.links.link("boot").server,
            initramfs_link: self.links.link("initramfs").server,
            poll: self.gossip.pause,
        };
        Some(Service::announce("boot", &self.metrics).keep(move || follower.clone().run()))
    }

    pub(super) fn start_audit_levels(&self) -> ServiceHandle {
        let (levels, link) = (self.inspector.levels.clone(), self.links.link("inspection"));
        Service::announce("inspection", &self.metrics)
            .keep(move || levels.clone().keep(link.clone()))
    }

    pub(super) fn start_mesh(&self, config: watch::Receiver<Config>) -> ServiceHandle {
        let (Ok(snid), Some(demand)) = (self.gossip.node.snid.try_into(), &self.tunnel_demand)
        else {
            return ServiceHandle::default();
        };
        let mesh = Mesh {
            snid,
            directory: self.directory.path().to_owned(),
            runtime: self
                .marker
                .as_ref()
                .and_then(|it| Some(it.parent()?.to_owned())),
            link: self.links.link("mesh"),
            demanded: demand.subscribe(),
            pods: self.pods.clone(),
            servers: self.servers.subscribe(),
            config,
            metrics: self.metrics.clone(),
        };
        Service::announce("mesh", &self.metrics).keep(move || mesh.clone().run())
    }

    pub(super) fn start_metrics(&mut self) {
        self.showing = ServiceHandle::default();
        let Some(address) = self.config.metrics else {
            return;
        };
        let registry = self.registry.clone();
        self.showing = Service::announce("metrics", &self.metrics).keep(move || {
            let (registry, stop) = (registry.clone(), CancellationToken::new());
            async move {
                let _connections_too = stop.clone().drop_guard();
                dsi_daemon::metrics::keep(address, registry, stop).await;
            }
        });
    }

    /// Replaces the services whose settings have changed.
    pub(super) fn reload(&mut self, new: Config) -> Option<Event> {
        let old = std::mem::replace(&mut self.config, new.clone());
        tracing::info!("configuration reloaded");
        if new.revocation_port != old.revocation_port {
            self.start_gossip();
        }
        if new.relay_listen != old.relay_listen {
            self.start_relay();
        }
        if new.metrics != old.metrics {
            self.start_metrics();
        }
        update_workload(&mut self.workload, &self.machine, &new.identity);
        self.address_settings.send_replace(new.addresses);
        let must_reconnect = (new.revocation_port == 0) != (old.revocation_port == 0)
            || new.servers != old.servers
            || new.relay.is_some() != old.relay.is_some();
        if new.servers != old.servers {
            // Without the `servers` setting, use the stored list, as a restart would.
            let stored = || self.directory.identity().map(|it| it.node.servers);
            match new.servers.map_or_else(stored, Ok) {
                Ok(servers) => drop(self.servers.send_replace(servers)),
                Err(error) => {
                    tracing::error!(%error, "cannot read the stored server list; keeping the current one")
                }
            }
        }
        must_reconnect.then(|| Event::Disconnected("the configuration has changed".to_owned()))
    }

    pub(super) fn update_services(&self) {
        let machine = &self.machine;
        let open_ports = perimeter::open_ports(
            machine.fail_safe_ports(),
            &self.config,
            &self.servers.borrow(),
        );
        if *self.open_ports.borrow() != open_ports {
            self.open_ports.send_replace(open_ports);
        }
        if *self.links.stored_version.borrow() != machine.stored_version() {
            let stored = &self.links.stored_version;
            stored.send_replace(machine.stored_version());
        }
        self.links.set_connected(machine.server_accepts_reports());
        let state = NodeState {
            peers: machine.peers().cloned(),
            policy: machine.policy().cloned(),
            module: machine.status().map(|status| status.instance),
            loaded_version: machine.loaded_version(),
            has_loaded_peers: machine.has_loaded_peers(),
        };
        if *self.links.state.borrow() != state {
            self.links.state.send_replace(state);
        }
        self.stock.send_replace(RelayState {
            policy: machine.policy().cloned(),
            peers: machine.peers().cloned(),
        });
        self.known.send_modify(|known| {
            known.others = machine.peers().filter(|_| !machine.is_informed()).cloned();
            if known.revocations.as_ref() != machine.revocations() {
                known.revocations = machine.revocations().cloned();
            }
        });
    }
}

/// Passes the manager's state to the identity services.
pub(super) fn update_workload(
    workload: &mut Workload,
    machine: &Machine,
    settings: &IdentitySettings,
) {
    let module = machine.status().map(|status| status.instance);
    let peers = machine.peers();
    let conditions = Conditions {
        policy: module.and(machine.policy()).cloned(),
        phase: peers.map_or(Phase::Execution, |peers| peers.map.phase),
        connected: machine.is_connected(),
        settings: settings.clone(),
    };
    workload.follow(module, conditions);
}
