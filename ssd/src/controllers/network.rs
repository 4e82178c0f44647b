//! Stores the managers' address and tunnel reports, in batches. It also enables the network state of an upgraded cluster,
//! and evaluates refused addresses again when the policy changes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use dsi_engine::image::{Image, ImageError, OutsideEntry, SetId};
use dsi_engine::outside::{Address, MAX_PREFIX};
use ipnet::IpNet;
use tokio::time::sleep;

use crate::context::Context;
use crate::error::StoreError;
use crate::metrics::{Metrics, PathState};
use crate::state::format;
use crate::state::network::{NetworkCommand, NodeReport, PrefixMap, Refusal};
use crate::state::{Command, Node, Outcome, SnId, State};
use crate::store::ProposeError;

/// The maximum number of network reports in one Raft command. Each command evaluates all nodes' address claims, and can
/// produce a new node map for every manager.
const BATCH: usize = 4096;

/// A batch of more network reports than this means that many managers are connecting. The pause before the next batch
/// then grows with the cluster's size.
const RUSH: usize = 32;

/// The pause between two Raft commands that store network reports, in which more reports accumulate.
const PAUSE: Duration = Duration::from_millis(100);

/// The pause before a step that failed, or is not possible yet, is tried again.
const RETRY: Duration = Duration::from_secs(1);

/// Why the managers' network reports were not stored.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReportError {
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("cannot read the active policy: {0}")]
    Image(ImageError),
}

/// The networks that a policy names for `outside`.
#[derive(Default)]
pub(super) struct OutsideRules {
    version: u64,
    pub(super) networks: Arc<PrefixMap<()>>,
    /// Whether the policy was compiled before the safe defaults.
    has_former_defaults: bool,
}

impl OutsideRules {
    /// Loads the networks of the active policy, unless they are already loaded.
    pub(super) async fn refresh(&mut self, context: &Context) -> Result<(), ReportError> {
        let version = context.store.state().newest_policy();
        if version == self.version {
            return Ok(());
        }
        let files = context.store.policy_files(version).await?;
        let read = tokio::task::spawn_blocking(move || match files {
            Some(files) => {
                let image = Image::validate(&files.image)?;
                Ok((
                    networks_of(&image),
                    !image.policy().meta().has_safe_defaults(),
                ))
            }
            None => Ok((PrefixMap::default(), false)),
        });
        let read = read.await.map_err(|_| StoreError::Stopped)?;
        let (networks, has_former_defaults) = read.map_err(ReportError::Image)?;
        *self = Self {
            version,
            networks: Arc::new(networks),
            has_former_defaults,
        };
        Ok(())
    }

    /// For each network that a node claims, the narrowest of the policy's `outside` networks that overlaps it.
    fn naming(&self, claims: impl Iterator<Item = IpNet>) -> BTreeMap<IpNet, IpNet> {
        let narrowest = |claim| {
            let rules = self.networks.overlapping(claim).map(|(rule, ())| rule);
            Some((claim, rules.max_by_key(IpNet::prefix_len)?))
        };
        claims.filter_map(narrowest).collect()
    }
}

fn networks_of(image: &Image<'_>) -> PrefixMap<()> {
    let network = |(Address(high, low), prefix): (Address, u8)| {
        let address = Ipv6Addr::from_bits(u128::from(high) << 64 | u128::from(low));
        let address: IpAddr = address.to_canonical();
        let unused = MAX_PREFIX - IpNet::from(address).max_prefix_len();
        let net = IpNet::new(address, prefix.checked_sub(unused)?).ok()?;
        (net.prefix_len() > 0).then_some(net)
    };
    let policy = image.policy();
    let lists = policy
        .broad_entries()
        .filter(|entry| entry.lane.has_outside());
    let lists = BTreeSet::from_iter(lists.map(|entry| entry.far.0));
    let listed = lists.into_iter().flat_map(|set| policy.spans(SetId(set)));
    let single = image
        .entries()
        .map(|entry: OutsideEntry| (entry.address, entry.prefix));
    let all = single.chain(listed.map(|span| (span.first, span.prefix())));
    all.filter_map(network).collect()
}

/// Stores the managers' network reports while this server is the leader. Calls `alarm` once for each refused attempt to
/// take an address.
pub async fn drive(context: Context, alarm: impl Fn(&State, SnId, IpNet, Refusal)) {
    enable(&context).await;
    let mut revisions = context.store.revisions();
    let (mut rules, mut checked) = (OutsideRules::default(), None);
    let mut keeps_link_local = false;
    loop {
        revisions.mark_unchanged();
        let mut pause = PAUSE;
        if !keeps_link_local && may_store_link_local(&context, &mut rules).await {
            keeps_link_local = true;
            context.reports.store_again();
        }
        match store_reports(&context, &mut rules, &mut checked, keeps_link_local).await {
            Ok(Stored { reports, refused }) => {
                if reports > RUSH {
                    pause += 20 * context.pause_between_passes();
                }
                for (snid, net, refusal) in refused {
                    alarm(&context.store.state(), snid, net, refusal);
                }
            }
            Err(error) => {
                tracing::error!(%error, "failed to store the nodes' addresses and tunnel keys; retrying");
                sleep(RETRY).await;
                continue;
            }
        }
        sleep(pause).await;
        tokio::select! {
            changed = revisions.changed() => if changed.is_err() { return },
            () = context.reports.arrival() => {}
            () = sleep(PAUSE), if context.reports.has_unstored() => {}
            // The upgrade of another server changes no state.
            () = sleep(RETRY), if !keeps_link_local => {}
        }
    }
}

/// Whether to store the nodes' link-local addresses. That raises the store's format, after which no server can be
/// downgraded, so an upgraded cluster waits for a policy that needs them.
async fn may_store_link_local(context: &Context, rules: &mut OutsideRules) -> bool {
    let store = &context.store;
    if store.format_in_use() >= format::BLOCKING {
        return true;
    }
    // `store_reports` logs a policy that cannot be read.
    store.usable_format() >= format::BLOCKING
        && rules.refresh(context).await.is_ok()
        && !rules.has_former_defaults
}

/// Stores the link-local addresses and those of the pods of a node that is about to be quarantined or removed, so that they
/// are blocked too.
///
/// # Errors
/// The command was not stored.
pub async fn store_last_addresses(context: &Context, name: &str) -> Result<(), ProposeError> {
    let Some(snid) = context.store.state().node_named(name).map(|node| node.snid) else {
        return Ok(());
    };
    let pods = context.pods.lock().shared_pods(snid);
    let report = {
        let state = context.store.state();
        state.admitted_node(snid).and_then(|node| {
            let record = state.node_network(node);
            let link_local = context.reports.link_local(snid);
            let link_local = link_local.filter(|reported| *reported != record.link_local);
            let pods = (pods != record.pods).then_some(pods);
            (link_local.is_some() || pods.is_some()).then(|| NodeReport {
                snid,
                link_local,
                pods,
                named: record.named.clone(),
                ..NodeReport::default()
            })
        })
    };
    if let Some(report) = report.filter(|_| context.store.usable_format() >= format::BLOCKING) {
        let command = NetworkCommand::Report {
            reports: vec![report],
            now_unix_ms: context.clock.unix_ms(),
        };
        context
            .store
            .propose(Command::Network(command), None)
            .await?;
    }
    Ok(())
}

/// Returns when the network state exists. A store of the first release lacks it.
async fn enable(context: &Context) {
    while context.store.state().network().is_none() {
        let command = Command::Network(NetworkCommand::Enable);
        if let Err(error) = context.store.propose(command, None).await {
            tracing::error!(%error, "failed to enable the network settings");
            sleep(RETRY).await;
        }
    }
}

/// The result of storing one batch of network reports.
#[derive(Default)]
struct Stored {
    /// The number of network reports that changed the cluster state.
    reports: usize,
    /// The nodes' address claims that were newly refused in this batch of reports.
    refused: Vec<(SnId, IpNet, Refusal)>,
}

/// Stores one batch of network reports, unless it changes nothing. `checked` has the versions of the policy and the
/// node map at which no waiting address claim was outdated.
async fn store_reports(
    context: &Context,
    rules: &mut OutsideRules,
    checked: &mut Option<[u64; 2]>,
    keeps_link_local: bool,
) -> Result<Stored, ReportError> {
    let (serials, mut reports): (Vec<u64>, Vec<_>) = context.reports.due(BATCH).into_iter().unzip();
    let mut serials: BTreeMap<SnId, u64> = reports.iter().map(|it| it.snid).zip(serials).collect();
    let (versions, mut waiting) = {
        let state = context.store.state();
        let versions = Some([state.newest_policy(), state.node_map_version()]);
        let nodes = (versions != *checked).then(|| state.admitted());
        let nodes = nodes.into_iter().flatten();
        let waiting = nodes.filter_map(|node| Some((node.snid, waiting_claims(&state, node)?)));
        (versions, waiting.collect::<BTreeMap<_, _>>())
    };
    if !reports.is_empty() || !waiting.is_empty() {
        rules.refresh(context).await?;
    }
    let now_unix_ms = context.clock.unix_ms();
    for snid in defer_new_claims(context, &mut reports) {
        serials.remove(&snid);
    }
    let withheld = withhold_pods(context, &mut reports);
    {
        let state = context.store.state();
        for report in &mut reports {
            waiting.remove(&report.snid);
            let record = state.node_networks().get(&report.snid);
            let stored = record.map_or(&[][..], |record| &record.link_local);
            (report.link_local)
                .take_if(|reported| !keeps_link_local || reported.as_slice() == stored);
            report.named = match &report.addresses {
                Some(addresses) => rules.naming(addresses.iter().map(|it| it.net)),
                None => {
                    let node = state.admitted_node(report.snid);
                    let stored = node.and_then(|node| waiting_claims(&state, node));
                    rules.naming(stored.into_iter().flatten())
                }
            };
        }
        reports.retain(|report| report.may_change_state(&state, now_unix_ms));
        let outdated = waiting.into_iter().filter_map(|(snid, claims)| {
            let named = rules.naming(claims.into_iter());
            (state.node_networks().get(&snid)?.named != named).then(|| NodeReport {
                snid,
                named,
                ..NodeReport::default()
            })
        });
        reports.extend(outdated.take(BATCH));
    }
    *checked = versions.filter(|_| reports.is_empty());
    let mut stored = Stored {
        reports: reports.len(),
        refused: withheld,
    };
    if !reports.is_empty() {
        let command = Command::Network(NetworkCommand::Report {
            reports,
            now_unix_ms,
        });
        let outcome = context.store.propose(command, None).await?;
        if let Outcome::NetworkChanged { refused, .. } = outcome {
            stored.refused.extend(refused);
        }
    }
    for (snid, serial) in serials {
        context.reports.stored(snid, serial);
    }
    Ok(stored)
}

/// Takes the new claims out of the reports while a new leader cannot know whether they cover a pod. Returns the nodes whose
/// reports must be stored again. A floating address is no pod's, and moves at once.
fn defer_new_claims(context: &Context, reports: &mut [NodeReport]) -> Vec<SnId> {
    let mut deferred = Vec::new();
    let is_learning = context.pods.lock().is_learning();
    let state = context.store.state();
    let network = state.kubernetes().and(state.network());
    let Some(network) = network.filter(|_| is_learning) else {
        return deferred;
    };
    for report in reports {
        let (Some(node), Some(addresses)) =
            (state.nodes().get(&report.snid), &mut report.addresses)
        else {
            continue;
        };
        let record = state.node_network(node);
        let is_old = |net| record.claims.iter().any(|claim| claim.net == net);
        let count = addresses.len();
        addresses.retain(|reported| is_old(reported.net) || network.is_floating(reported.net));
        deferred.extend((addresses.len() < count).then_some(node.snid));
    }
    deferred
}

/// Takes the new claims that cover another node's pods out of the reports, because the state machine knows no pods.
fn withhold_pods(context: &Context, reports: &mut [NodeReport]) -> Vec<(SnId, IpNet, Refusal)> {
    let mut withheld = Vec::new();
    for report in reports {
        let (snid, Some(addresses)) = (report.snid, &mut report.addresses) else {
            continue;
        };
        addresses.retain(|it| {
            let rival = context.pods.lock().rival(snid, it.net);
            let has = || {
                let state = context.store.state();
                let node = state.nodes().get(&snid);
                node.is_some_and(|node| state.node_network(node).has(&node.addresses, it.net))
            };
            let rival = rival.filter(|_| !has());
            withheld.extend(rival.map(|owner| (snid, it.net, Refusal::Taken(owner))));
            rival.is_none()
        });
    }
    withheld
}

/// The networks that a node claims but does not have, if any. Only these depend on the policy.
fn waiting_claims(state: &State, node: &Node) -> Option<Vec<IpNet>> {
    let record = state.node_networks().get(&node.snid)?;
    let claims = record.claims.iter().map(|claim| claim.net);
    let claims: Vec<_> = claims
        .filter(|net| !record.has(&node.addresses, *net))
        .collect();
    (!claims.is_empty()).then_some(claims)
}

/// Keeps the gauges of addresses and paths current, as long as the server runs.
pub async fn show(context: &Context, metrics: &Metrics) {
    loop {
        let refused = {
            let state = context.store.state();
            let records = state.node_networks().values();
            records.map(|record| record.refused.len() as i64).sum()
        };
        metrics.addresses_refused.set(refused);
        let (mut paths, mut errors) = ([0; 4], 0);
        for report in context.reports.transports().values() {
            let counts = [
                report.direct,
                report.tunnelled,
                report.failed,
                report.pending,
            ];
            for (sum, count) in paths.iter_mut().zip(counts) {
                *sum += i64::from(count);
            }
            errors += i64::from(!report.error.is_empty());
        }
        for (state, count) in ["direct", "tunnelled", "failed", "pending"]
            .into_iter()
            .zip(paths)
        {
            metrics.paths.get_or_create(&PathState { state }).set(count);
        }
        metrics.tunnel_errors.set(errors);
        sleep(5 * RETRY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_networks_of_a_broad_rule_are_named_like_those_of_any_other() {
        let source = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
            <contexts><context ScID="100-399" name="many"/></contexts>
            <allow from="many" to="10.0.0.0/8 10.0.1.5" tcp="443"/></DSP>"#;
        let policy = dsp_schema::Policy::parse("policy", source.as_bytes()).unwrap();
        assert!(policy.rules[0].body.is_broad());
        let image = policy.compile_for_boot([7; 16]).unwrap();
        let rules = OutsideRules {
            networks: Arc::new(networks_of(&Image::validate_for_boot(&image).unwrap())),
            ..OutsideRules::default()
        };
        let [named, within, other, wide] =
            ["10.0.1.5/32", "10.0.1.6/32", "11.0.0.1/32", "10.0.0.0/8"]
                .map(|text| text.parse::<IpNet>().unwrap());
        let found = rules.naming([named, within, other].into_iter());
        assert_eq!(found, BTreeMap::from([(named, named), (within, wide)]));
    }
}
