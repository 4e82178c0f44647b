// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What the commands that inspect nodes share: the names of zones and nodes, and the errors of the `Inspection` service.

use std::path::Path;

use dsi_advisor::event::process::shown_unit;
use dsi_api::v1::{self, PolicyBundle};
use dsi_bundle::policy::MAX_MESSAGE;
use dsi_engine::ScId;
use dsi_storage::files;
use dsp_schema::{Names, Zones};
use prost::Message as _;
use serde::Serialize;

use crate::{
    client::names::NameCache,
    failure::Failure,
    input::{policy_file, scid::ScidArgument},
};

/// Where `smd` keeps the active policy, unless it is given another directory. Only root can read it.
const STORED_POLICY: &str = "/var/lib/dsi/node/policy.bin";

/// The name of a node that is given by name or SnID.
pub fn node_name(cache: &NameCache, text: &str) -> Result<String, Failure> {
    let name = cache.node_number(text).and_then(|snid| cache.node(snid));
    name.map(str::to_owned)
        .ok_or_else(|| Failure::UnknownNode { name: text.into() })
}

/// The ScID of `--zone`. A number need not be declared, because a process can outlive its zone's declaration.
pub fn zone_number(names: &Names, zone: &ScidArgument) -> Result<u32, Failure> {
    let problem = match zone {
        ScidArgument::Number(scid) if scid.is_zone() => return Ok(scid.0),
        ScidArgument::Number(scid) => format!("ScID {} is reserved", scid.0),
        ScidArgument::Name(name) if name == "default" => return Ok(ScId::DEFAULT.0),
        ScidArgument::Name(name) => match names.find(name) {
            Some(zone) => match names.class(zone.0) {
                Some(range) => format!(
                    "this command takes one account, such as `{name}/{}`",
                    range.first_user
                ),
                None => return Ok(zone.0),
            },
            None if names.group(name).is_some() => {
                format!("this command takes one zone, and `{name}` is a group")
            }
            None => format!(
                "the active policy declares no zone `{name}`; `dsictl policy show` lists its zones"
            ),
        },
    };
    let option = "--zone";
    Err(Failure::Filter { option, problem })
}

/// The zones that an option names: a zone, a group, an account or an include.
pub fn select_zones(option: &'static str, names: &Names, text: &str) -> Result<Zones, Failure> {
    names.select(text).ok_or_else(|| Failure::Filter {
        option,
        problem: format!(
            "the active policy declares no zone, group, account or include `{text}`; `dsictl policy show` lists them"
        ),
    })
}

/// An administrator's roles, with the zones that they are limited to.
pub fn roles_text(roles: &[String], zones: &[String]) -> String {
    match zones {
        [] => roles.join(", "),
        zones => format!("{} in {}", roles.join(", "), zones.join(", ")),
    }
}

/// The zone names in a policy file, or else in the policy that is stored on this node.
pub fn local_names(policy: Option<&Path>) -> Result<Names, Failure> {
    Ok(match policy {
        Some(file) => policy_file::parse_file(file)?.names(),
        None => stored_names(Path::new(STORED_POLICY)).unwrap_or_default(),
    })
}

/// The zone names in a policy file, or else in the cluster's newest policy.
pub async fn cluster_names(policy: Option<&Path>, cache: &mut NameCache) -> Result<Names, Failure> {
    match policy {
        Some(_) => local_names(policy),
        None => cache.newest_policy().await,
    }
}

/// The zone names in the policy that the manager has stored. They are only shown, so the signature is not checked.
fn stored_names(file: &Path) -> Option<Names> {
    let bytes = files::read(file, MAX_MESSAGE as u64).ok()?;
    let bundle = PolicyBundle::decode(bytes.as_slice()).ok()?;
    Some(crate::load_policy::model(&bundle)?.names())
}

/// A process's program, unit, user and container. A field is null if it is not known. Control characters are not
/// escaped.
#[derive(Default, Serialize)]
pub struct Owner {
    /// The path of the process's executable.
    pub program: Option<String>,
    /// The process's systemd unit.
    pub unit: Option<String>,
    /// The process's real UID.
    pub uid: Option<u32>,
    /// The name of the real user.
    pub user: Option<String>,
    /// The process's container. The key is absent if it has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container: Option<v1::Container>,
}

impl Owner {
    /// Takes the program, unit, user and container from a process context.
    pub fn of(process: &v1::ProcessContext) -> Self {
        let known = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
        // A process that exits while it is listed has only its PID and zone. Its UID must not read as root's.
        let has_exited = process.comm.is_empty() && process.program.is_empty();
        Self {
            program: known(&process.program),
            unit: known(&process.unit),
            uid: (!has_exited).then_some(process.uid),
            user: known(&process.user),
            container: process.container.as_deref().cloned(),
        }
    }

    /// The column headings. The container columns appear only in a table that lists a container.
    pub fn heads(has_containers: bool) -> &'static [&'static str] {
        match has_containers {
            true => &["USER", "UNIT", "CONTAINER", "IMAGE", "PROGRAM"],
            false => &["USER", "UNIT", "PROGRAM"],
        }
    }

    /// A process's table cells, in the order of [`Self::heads`].
    pub fn cells(&self, has_containers: bool) -> Vec<String> {
        let container = self.container.as_ref();
        let user = self.user.clone().or(self.uid.map(|uid| uid.to_string()));
        let unit = (self.unit.as_ref()).map(|it| shown_unit(it, container.is_some()).to_owned());
        let mut cells = vec![user, unit];
        if has_containers {
            cells.push(container.map(v1::Container::label));
            cells.push(container.map(|it| it.short_image().to_owned()));
        }
        cells.push(self.program.clone());
        let cells = cells.into_iter().map(|it| it.filter(|it| !it.is_empty()));
        cells.map(|it| it.unwrap_or("-".into())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_come_from_the_stored_policy_if_there_is_one() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("policy.bin");
        assert!(stored_names(&file).is_none());
        let source = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
            <contexts><context ScID="10" name="web"/></contexts><rules/></DSP>"#;
        let bundle = PolicyBundle {
            source: source.into(),
            ..PolicyBundle::default()
        };
        std::fs::write(&file, bundle.encode_to_vec()).unwrap();
        assert_eq!(stored_names(&file).unwrap().context(10), Some("web"));
    }
}
