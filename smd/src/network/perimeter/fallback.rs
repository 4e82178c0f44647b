//! Closes the ports of a node that has booted without the module, as far as its stored policy closes those of `default`.
//!
//! The boot guard loads an nftables table before the network starts, and leaves its definition in a file. The manager restores
//! the table if a firewall flushes it, and removes it once the zones' services are released. Other nodes count as `outside`,
//! because only the module can tell their zones apart.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use dsi_engine::{Image, Moment, Phase, SnId};
use dsi_node::config::{Config, MARKER};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use crate::network::nft::{NftError, Table};
use crate::network::perimeter::openings::{self, Openings, Traffic};
use crate::network::perimeter::ruleset::Ruleset;
use crate::network::perimeter::{SSH_PORT, open_ports};
use crate::store::directory::Directory;

/// The family and name of the table. The package's `postrm` removes it too.
pub(super) const TABLE: &str = "inet dsi-guard";
/// The name of the file with its definition, beside [`MARKER`].
pub(super) const FILE: &str = "guard.nft";

/// Loads the table, unless the stored policy closes nothing. Returns whether it has.
pub(crate) async fn close(directory: &Directory) -> io::Result<bool> {
    let Some(definition) = stored_definition(directory) else {
        return Ok(false);
    };
    let runtime = Path::new(MARKER).with_file_name("");
    fs::create_dir_all(&runtime)?;
    dsi_storage::files::write_public(&runtime.join(FILE), definition.as_bytes())
        .map_err(io::Error::other)?;
    let mut keeper = Keeper::new(&runtime);
    keeper.update().await.map_err(io::Error::other)?;
    // The module may have been loaded meanwhile.
    keeper.update().await.map_err(io::Error::other)?;
    Ok(true)
}

/// The table for a node's stored state. What cannot be read opens nothing but SSH and the servers' default port.
fn stored_definition(directory: &Directory) -> Option<String> {
    let bundle = match directory.policy() {
        Ok(None) => return None,
        result => result.ok().flatten(),
    };
    let image = bundle.as_ref().map(|bundle| Image::validate(&bundle.image));
    let node = directory.identity().ok().map(|identity| identity.node);
    let peers = directory.peers().ok().flatten().unwrap_or_default();
    let fail_safe = peers.fail_safe.as_ref().map(|list| &list.ports[..]);
    let tcp_ports = match (Config::load(directory.path(), None, None), &node) {
        (Ok(config), Some(node)) => {
            let servers = config.servers.as_ref().unwrap_or(&node.servers);
            open_ports(fail_safe, &config, servers)
        }
        _ => BTreeSet::from([SSH_PORT, dsi_api::DEFAULT_PORT]),
    };
    let snid = node.map_or(0, |node| node.snid);
    let mut nodes = peers.map.iter().flat_map(|map| &map.nodes);
    let own = nodes.find(|node| node.snid == snid);
    let phase = own.and_then(|node| Phase::from_name(&node.phase));
    let moment = Moment {
        phase: phase.unwrap_or(Phase::Execution),
        time: dsi_time::now().as_secs(),
    };
    definition(
        image.and_then(Result::ok).as_ref(),
        snid,
        moment,
        &tcp_ports,
    )
}

/// The table for a policy, which is `None` if it is damaged. There is no table for a policy that closes no port.
pub(super) fn definition(
    image: Option<&Image<'_>>,
    snid: u32,
    moment: Moment,
    tcp_ports: &BTreeSet<u16>,
) -> Option<String> {
    let node = SnId::node(snid).unwrap_or(SnId::NONE);
    let [mut admitted, denied] = match image {
        Some(image) if !image.meta().enforcing() => return None,
        Some(image) => openings::of_default(image, node, moment),
        None => [Openings::new(), Openings::new()],
    };
    if image.is_some_and(|image| image.meta().default_allow() && !image.meta().has_perimeter()) {
        if denied.is_empty() {
            return None;
        }
        let all = vec![IpNet::V4(Ipv4Net::default()), IpNet::V6(Ipv6Net::default())];
        admitted.insert(Traffic::Protocols((0, 255)), all);
    }
    let ruleset = Ruleset {
        table: TABLE,
        enforcing: true,
        snid,
        map: None,
        private: &[],
        tcp_ports,
        openings: &admitted,
        denied: &denied,
    };
    Some(ruleset.to_string())
}

/// Keeps the table loaded while its file exists, and removes both once [`MARKER`] does.
pub(super) struct Keeper {
    file: PathBuf,
    released: PathBuf,
    table: Option<Table>,
}

impl Keeper {
    /// `runtime` is the directory of [`MARKER`].
    pub(super) fn new(runtime: &Path) -> Self {
        Self {
            file: runtime.join(FILE),
            released: runtime.join(Path::new(MARKER).file_name().unwrap_or_default()),
            table: None,
        }
    }

    pub(super) async fn update(&mut self) -> Result<(), NftError> {
        let definition = fs::read_to_string(&self.file).ok();
        if self.table.is_none() && definition.is_some() {
            self.table = Some(Table::new("nft", TABLE, Some(self.file.clone())));
        }
        let Some(table) = &mut self.table else {
            return Ok(());
        };
        if let Some(definition) = definition.filter(|_| !self.released.exists()) {
            return table.ensure(&definition).await;
        }
        table.remove().await?;
        self.table = None;
        Ok(())
    }
}
