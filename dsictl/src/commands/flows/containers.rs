// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The containers at the ends of flows: those that now run in an end's zone on its node.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write},
};

use dsi_api::v1;
use dsi_engine::ScId;
use serde::Serialize;

use super::Flows;
use crate::{
    client::{names::NameCache, session::Session},
    commands::shared::{
        containers::{AT_ONCE, Running, matches},
        flows::{FlowEnd, NamedFlow},
    },
    failure::Failure,
    output::{Output, table},
};

/// The zones and nodes that `--container` and `--image` select.
pub(super) struct Selection {
    running: Running,
    ends: BTreeSet<(u32, u32)>,
}

impl Selection {
    /// Asks the nodes for their containers, and narrows the flow filter to the selected ones. `None` without
    /// `--container` and `--image`.
    pub(super) async fn of(
        arguments: &Flows,
        filter: &mut v1::FlowFilter,
        (session, cache): (&Session, &NameCache),
        output: &Output,
    ) -> Result<Option<Self>, Failure> {
        let (names, images) = (&arguments.container, &arguments.image);
        if names.is_empty() && images.is_empty() {
            return Ok(None);
        }
        let snids = match filter.snids.is_empty() {
            true => cache.node_numbers().collect(),
            false => filter.snids.iter().copied().collect(),
        };
        let running = Running::on(&snids, session, cache).await;
        let zones = running.zones.iter();
        let zones = zones.filter(|(_, all)| all.values().any(|it| matches(it, names, images)));
        let ends: BTreeSet<_> = zones.map(|(end, _)| *end).collect();
        if ends.is_empty() {
            let gap = running.gap().map(|it| format!(" ({it})"));
            return Err(Failure::Filter {
                option: if names.is_empty() {
                    "--image"
                } else {
                    "--container"
                },
                problem: format!(
                    "no running container matches{}; `dsictl ps --containers --node NODE` lists them, and --zone selects \
                     the flows of one that has stopped",
                    gap.unwrap_or_default()
                ),
            });
        }
        if let Some(gap) = running.gap().filter(|_| arguments.follow) {
            output.note(&gap);
        }
        if ends.iter().any(|(scid, _)| *scid == ScId::DEFAULT.0) {
            output.note("a matching container runs in default, so all of default's flows on its node are shown");
        }
        let (scids, snids): (BTreeSet<_>, BTreeSet<_>) = ends.iter().copied().unzip();
        (filter.scids, filter.snids) = (Vec::from_iter(scids), Vec::from_iter(snids));
        Ok(Some(Self { running, ends }))
    }

    /// Whether either end of a flow has a zone and node that `--container` and `--image` select.
    pub(super) fn has(&self, flow: &v1::Flow) -> bool {
        let ends = [(flow.sscid, flow.ssnid), (flow.tscid, flow.tsnid)];
        ends.iter().any(|end| self.ends.contains(end))
    }
}

#[derive(Serialize)]
struct Entry {
    #[serde(flatten)]
    end: FlowEnd,
    container: v1::Container,
}

/// The containers at the ends of the listed flows.
#[derive(Default, Serialize)]
pub(super) struct Legend {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    containers: Vec<Entry>,
    /// Why some containers may be missing from the legend below the flow table.
    #[serde(rename = "containers_note", skip_serializing_if = "Option::is_none")]
    pub(super) note: Option<String>,
}

impl Legend {
    /// Collects the containers at the flows' ends. Without `--container` and `--image`, it queries only nodes that have
    /// a flow of a zone with a container selector.
    pub(super) async fn of(
        flows: &[NamedFlow],
        selection: Option<Selection>,
        session: &Session,
        cache: &NameCache,
    ) -> Self {
        let (mut ends, mut snids) = (BTreeMap::new(), BTreeSet::new());
        for flow in flows {
            for end in [&flow.source, &flow.target] {
                ends.insert((end.scid, end.snid), end);
                if end.snid != 0 && cache.is_container_zone(flow.policy_version, end.scid) {
                    snids.insert(end.snid);
                }
            }
        }
        let mut legend = Self::default();
        let running = match selection {
            Some(selection) => selection.running,
            None if snids.len() > AT_ONCE => {
                legend.note = Some(format!(
                    "containers are listed only for flows on at most {AT_ONCE} nodes; add a filter"
                ));
                return legend;
            }
            None => Running::on(&snids, session, cache).await,
        };
        legend.note = running.gap();
        for (place, containers) in running.zones {
            if let Some(end) = ends.get(&place) {
                let entries = containers.into_values().map(|container| Entry {
                    end: (*end).clone(),
                    container,
                });
                legend.containers.extend(entries);
            }
        }
        legend
    }

    pub(super) fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.containers.is_empty() {
            return Ok(());
        }
        let row = |Entry { end, container }: &Entry| {
            let image = Some(container.short_image()).filter(|it| !it.is_empty());
            vec![end.text(), container.label(), image.unwrap_or("-").into()]
        };
        let rows: Vec<_> = self.containers.iter().map(row).collect();
        writeln!(out)?;
        table(out, &["ZONE", "RUNNING CONTAINER", "IMAGE"], &rows)
    }
}
