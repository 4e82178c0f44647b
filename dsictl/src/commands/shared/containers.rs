// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Asks nodes which containers run in their zones. Flows are recorded by zone and node, so this is how containers are
//! matched to flows.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dsi_api::v1;
use dsi_engine::container::{self, Selector, pattern};
use tokio::task::JoinSet;

use crate::client::{names::NameCache, session::Session};

/// The most nodes that are asked for their containers at once, and how long each may take to answer.
pub const AT_ONCE: usize = 16;
const PATIENCE: Duration = Duration::from_secs(30);

/// The running containers of some nodes.
#[derive(Default)]
pub struct Running {
    /// The containers by ScID and SnID, and then by the name under which each container is shown.
    pub zones: BTreeMap<(u32, u32), BTreeMap<String, v1::Container>>,
    /// The names of the nodes that did not answer.
    pub silent: BTreeSet<String>,
}

impl Running {
    /// Queries these nodes for their containers. Call it only inside [`Session::with_leader`].
    pub async fn on(snids: &BTreeSet<u32>, session: &Session, cache: &NameCache) -> Self {
        let mut nodes = snids.iter().filter_map(|it| Some((*it, cache.node(*it)?)));
        let (mut running, mut requests) = (Self::default(), JoinSet::new());
        loop {
            for (snid, node) in nodes.by_ref().take(AT_ONCE - requests.len()) {
                let (mut client, node) = (session.inspection(), node.to_owned());
                running.silent.insert(node.clone());
                requests.spawn(async move {
                    let list = client.list_processes(v1::InspectRequest { node });
                    let list = tokio::time::timeout(PATIENCE, list).await.ok()?.ok()?;
                    Some((snid, list.into_inner().processes))
                });
            }
            let Some(answer) = requests.join_next().await else {
                return running;
            };
            let Ok(Some((snid, processes))) = answer else {
                continue;
            };
            running.silent.remove(cache.node(snid).unwrap_or_default());
            for process in processes {
                if let Some(container) = process.container {
                    let zone = running.zones.entry((process.scid, snid)).or_default();
                    zone.insert(container.label(), *container);
                }
            }
        }
    }

    /// A sentence about the nodes that did not answer. Control characters in it are not escaped.
    pub fn gap(&self) -> Option<String> {
        let names: Vec<_> = self.silent.iter().take(AT_ONCE).cloned().collect();
        let more = if self.silent.len() > AT_ONCE {
            ", …"
        } else {
            ""
        };
        (!names.is_empty())
            .then(|| format!("cannot list the containers of {}{more}", names.join(", ")))
    }
}

/// Whether a container matches one of the names and one of the images. An empty list matches all.
pub fn matches(found: &v1::Container, names: &[String], images: &[String]) -> bool {
    let pod = format!("{}/{}", found.namespace, found.pod);
    let known = [&found.name, &found.label(), &found.pod, &pod];
    let known = &known[..if found.namespace.is_empty() { 2 } else { 4 }];
    let is_named = |name: &String| known.iter().any(|it| pattern::matches(name, it));
    let has_image = |image: &String| {
        let selector = Selector {
            image: &container::normalise_image_pattern(image),
            ..Selector::default()
        };
        selector.matches(&container::Container {
            image: &found.image,
            digests: &[container::Reference::split(&found.image).digest],
            ..container::Container::default()
        })
    };
    (names.is_empty() || names.iter().any(is_named))
        && (images.is_empty() || images.iter().any(has_image))
}
