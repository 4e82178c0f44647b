//! Tracks the peers for which this node's module can label a probe.
//!
//! A module that is unloaded, not yet configured, or without a peer's key sends a labelled probe without its label. Both
//! ends would conclude that the network removes labels. The manager therefore stays silent until it can label again.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use dsi_netlink::Netlink;

use crate::peers::Peers;

/// The node map and the keys that the module is known to have.
#[derive(Default)]
pub(super) struct Labelling(Option<Arc<Peers>>);

impl Labelling {
    /// Records the newest peers, if the module has them.
    pub(super) fn follow(&mut self, peers: &Arc<Peers>, is_loaded: bool) {
        if is_loaded {
            self.0 = Some(peers.clone());
        }
    }

    /// Records that the module is gone.
    pub(super) fn clear(&mut self) {
        self.0 = None;
    }

    /// Whether the module has a label key for the node `snid`, and the same addresses for that node as `newest` has.
    pub(super) fn reaches(&self, newest: &Peers, snid: u16) -> bool {
        let snid = u32::from(snid);
        self.0.as_ref().is_some_and(|loaded| {
            loaded.map.nodes.get(&snid) == newest.map.nodes.get(&snid)
                && loaded.keys.iter().any(|keys| keys.send.contains_key(&snid))
        })
    }
}

/// Detects that the module was unloaded. The manager's status poll would notice that only after several rounds of
/// probes.
pub(super) struct ModuleLoad(Option<File>);

impl ModuleLoad {
    pub(super) fn current() -> Self {
        Self(File::open("/sys/module/dsm/initstate").ok())
    }

    /// Whether the module is still loaded, or was replaced by one that continues this instance.
    pub(super) fn continues(&mut self, instance: Option<u64>) -> bool {
        if self.is_live() {
            return true;
        }
        let status = Netlink::open().and_then(|mut module| module.status());
        let is_replaced = status.is_ok_and(|it| Some(it.instance) == instance);
        if is_replaced && let current @ Self(Some(_)) = Self::current() {
            *self = current;
        }
        is_replaced
    }

    /// Whether the module is still loaded. Its state file in sysfs reads `going` during an unload. Afterwards reads
    /// fail, even if the module is loaded again. Without sysfs the module counts as loaded.
    fn is_live(&self) -> bool {
        let mut state = [0; 4];
        (self.0.as_ref())
            .is_none_or(|file| file.read_exact_at(&mut state, 0).is_ok() && state == *b"live")
    }
}
