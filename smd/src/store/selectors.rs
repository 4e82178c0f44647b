//! The selectors of a policy: what puts a process into a zone, in the form that is stored for the boot guard.

use std::collections::BTreeSet;

use dsi_engine::image::TransitionEntry;
use dsi_engine::image::WorkloadEntry;
use dsi_engine::{Image, ScId};
use dsi_engine::{image::InstanceEntry, instance::ANY_USER};
use serde::{Deserialize, Serialize};

/// One way from `default` into a zone. They are stored beside the policy, so that they survive damage to it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Selector {
    /// Unit, template or cgroup; empty for any.
    pub(crate) name: String,
    pub(crate) user: Option<u32>,
    /// Path of the program; empty for any.
    pub(crate) path: String,
    /// File label of the program.
    pub(crate) label: Option<u32>,
}

impl Selector {
    /// All of a policy.
    pub fn all(image: &Image<'_>) -> BTreeSet<Self> {
        let new = |name: &[u8], user: u32, path: &[u8], label: Option<ScId>| Self {
            name: String::from_utf8_lossy(name).into_owned(),
            user: (user != ANY_USER).then_some(user),
            path: String::from_utf8_lossy(path).into_owned(),
            label: label.map(|label| label.0),
        };
        let is_zone = |scid: ScId| scid != ScId::DEFAULT && !scid.is_exempt();
        let workloads = image
            .entries::<WorkloadEntry>()
            .filter(|it| is_zone(it.zone))
            .map(|it| new(image.text(it.name), it.user, image.text(it.path), None));
        let plain = image
            .entries::<TransitionEntry>()
            .filter(|it| it.parent == ScId::DEFAULT && is_zone(it.new))
            .map(|it| new(b"", ANY_USER, b"", Some(it.binary)));
        let conditional = image
            .entries::<InstanceEntry>()
            .filter(|it| it.parent == ScId::DEFAULT && is_zone(it.new))
            .map(|it| new(image.name(&it), it.user, b"", Some(it.binary)));
        workloads.chain(plain).chain(conditional).collect()
    }
}
