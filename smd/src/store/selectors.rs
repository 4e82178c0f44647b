//! The selectors of a policy: what puts a process into a zone, in the form that is stored for the boot guard.

use std::collections::BTreeSet;

use dsi_engine::image::TransitionEntry;
use dsi_engine::image::WorkloadEntry;
use dsi_engine::{Image, ScId};
use dsi_engine::{image::InstanceEntry, instance::ANY_USER};
use serde::{Deserialize, Serialize};

/// A policy's container selectors are stored as selectors of these units, and of root's services that run these
/// programs, such as Quadlet's. Every release of the boot guard then blocks the container engines.
const ENGINE_UNITS: [&str; 2] = ["containerd.service", "docker.service"];
const ENGINE_PROGRAMS: [&str; 6] = ["crio", "k0s", "k3s", "podman", "podman-compose", "rke2"];

/// One rule that moves a process from `default` into a zone. Selectors are stored in a file of their own, so that they
/// survive damage to the stored policy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Selector {
    /// Unit, template or cgroup; empty for any.
    pub(crate) name: String,
    pub(crate) user: Option<u32>,
    /// For `<accounts>`, the end of the range that begins with `user`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_user: Option<u32>,
    /// Path of the program; empty for any.
    pub(crate) path: String,
    /// File label of the program.
    pub(crate) label: Option<u32>,
}

impl Selector {
    /// All selectors of a policy, except those that are limited to other nodes than the image's.
    pub fn all(image: &Image<'_>) -> BTreeSet<Self> {
        let new = |name: &[u8], user: u32, path: &[u8], label: Option<ScId>| Self {
            name: String::from_utf8_lossy(name).into_owned(),
            user: (user != ANY_USER).then_some(user),
            last_user: None,
            path: String::from_utf8_lossy(path).into_owned(),
            label: label.map(|label| label.0),
        };
        let is_zone = |scid: ScId| scid != ScId::DEFAULT && !scid.is_exempt();
        let workloads = image
            .selectors::<WorkloadEntry>()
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
        let mut all: BTreeSet<_> = workloads.chain(plain).chain(conditional).collect();
        all.extend(image.meta().accounts().ranges().map(|it| Self {
            last_user: Some(it.last_user()),
            ..new(b"", it.first_user, b"", None)
        }));
        if image.meta().has_containers() {
            let units = ENGINE_UNITS.map(|unit| new(unit.as_bytes(), ANY_USER, b"", None));
            let paths = ["/usr/bin", "/usr/local/bin"]
                .iter()
                .flat_map(|directory| ENGINE_PROGRAMS.map(|name| format!("{directory}/{name}")));
            all.extend(units);
            all.extend(paths.map(|path| new(b"", 0, path.as_bytes(), None)));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use dsi_engine::SnId;

    use super::*;

    #[test]
    fn a_selector_for_other_nodes_is_stored_only_if_the_node_is_unknown() {
        let source = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
            <zone name="a" ScID="10"><workload unit="a.service" nodes="5-9"/></zone></DSP>"#;
        let document = dsp_schema::Policy::parse("policy", source.as_bytes()).unwrap();
        let input = dsp_schema::CompileInput {
            cluster_uuid: [7; 16],
            version: 1,
        };
        let image = document.compile(&input).unwrap();
        let image = Image::validate(&image).unwrap();
        let count = |node| Selector::all(&image.on(SnId::from_u16(node))).len();
        assert_eq!([5, 4, 0].map(count), [1, 0, 1]);
    }
}
