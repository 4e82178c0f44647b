// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The report as one HTML page without scripts. `maud` escapes every value.

use std::{collections::BTreeSet, time::Duration};

use dsi_engine::text::escape_unprintable;
use maud::{DOCTYPE, Html, html};

use super::{
    Evidence, map,
    policy::{ActivePolicy, Between, Version},
    timeline::{Period, State, Timeline},
};

const STYLE: &str = include_str!("../../../ui/report.css");

/// A user's text, which can neither reorder nor hide what surrounds it.
fn text(text: &str) -> Html {
    let lines = Vec::from_iter(text.lines().map(escape_unprintable));
    html! { span.text { (lines.join("\n")) } }
}

/// A time in RFC 3339, to the second.
fn time(moment: &str) -> Html {
    html! { time datetime=(moment) { (moment.get(..19).unwrap_or(moment).replace('T', " ")) } }
}

fn duration(ms: i64) -> String {
    let seconds = ms.unsigned_abs().div_ceil(1000);
    match (seconds / 86_400, seconds % 86_400) {
        (0, rest) => humantime::format_duration(Duration::from_secs(rest)).to_string(),
        (days, rest) => format!("{days}d {}h {}m", rest / 3600, rest % 3600 / 60),
    }
}

fn table(heads: &[&str], rows: Html) -> Html {
    html! {
        div.scroll { table {
            thead { tr { @for head in heads { th { (head) } } } }
            tbody { (rows) }
        } }
    }
}

pub(super) fn page(evidence: &Evidence) -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'";
                title { "DSI report: " (evidence.cluster) }
                style { (Html::from_already_escaped(STYLE.to_owned())) }
            }
            body {
                h1 { "DSI report: " (evidence.cluster) }
                p { "From " (time(&evidence.since)) " to " (time(&evidence.until)) ". All times are in UTC." }
                p.muted { "The journal ended with entry " code { (evidence.journal) } "." }
                (nodes(&evidence.nodes))
                @if !evidence.zone_quarantines.is_empty() { (quarantines(evidence)) }
                (versions(&evidence.versions))
                @if let Some(policy) = &evidence.policy {
                    (zones(policy))
                    (reach(&policy.reach))
                    (rules(policy))
                }
            }
        }
    }
}

fn tone(period: &Period) -> &'static str {
    match period.state {
        _ if period.is_clean() => "good",
        state if state.is_known() => "bad",
        _ => "unknown",
    }
}

fn length(period: &Period) -> i64 {
    period.span_ms.1 - period.span_ms.0
}

fn nodes(nodes: &[Timeline]) -> Html {
    let total = |node: &Timeline, is_counted: fn(State) -> bool| {
        let periods = node
            .periods
            .iter()
            .filter(|period| is_counted(period.state));
        Some(periods.map(length).sum::<i64>())
            .filter(|ms| *ms > 0)
            .map_or("–".to_owned(), duration)
    };
    html! {
        h2 { "Enforcement" }
        p {
            "What each node has reported of its kernel. A kernel goes on enforcing without its manager, but nothing shows "
            "that, so such a time counts as not known. A state that lasted less than a second or two may be missing."
        }
        @if nodes.is_empty() { p { "The cluster had no nodes." } }
        @for node in nodes {
            details open[nodes.len() <= 20 && node.has_findings()] {
                summary {
                    b { (node.name) }
                    span.muted {
                        " enforcing: " (total(node, |state| state == State::Enforcing))
                        " · not enforcing: " (total(node, |state| state.is_known() && state != State::Enforcing))
                        " · not known: " (total(node, |state| !state.is_known()))
                        " · reboots: " @if node.reboots_known { (node.reboots.len()) } @else { "not known" }
                        @for remark in BTreeSet::from_iter(node.periods.iter().flat_map(Period::remarks)) { " · " (remark) }
                    }
                    span.bar { @for period in &node.periods { i class=(tone(period)) style={ "flex-grow:" (length(period)) } {} } }
                }
                (table(&["From", "For", "State", "Policy", "Outside their zones"], html! {
                    @for period in &node.periods { tr {
                        td { (time(&period.from)) }
                        td.plain { (duration(length(period))) }
                        td { span class={ "badge " (tone(period)) } { (period.state.words()) } }
                        td { @if let Some(version) = period.policy_version { (version) } @if period.outdated { " (outdated)" } @if period.permissive_zones > 0 { " (with permissive zones)" } }
                        td { @if period.unscanned { span.muted { "not known" } } (text(&period.unconfined.join("\n"))) }
                    } }
                }))
                @for reboot in &node.reboots { p { "Rebooted before " (time(reboot)) "." } }
            }
        }
    }
}

fn quarantines(evidence: &Evidence) -> Html {
    html! {
        h2 { "Zones in quarantine" }
        (table(&["Zone", "Nodes", "Since", "By", "Reason"], html! {
            @for held in &evidence.zone_quarantines { tr {
                td.plain { (held.zone) }
                td { (held.place()) }
                td { (time(&held.since)) }
                td { (text(&held.by)) }
                td { (text(&held.reason)) }
            } }
        }))
    }
}

fn versions(versions: &[Version]) -> Html {
    html! {
        h2 { "Policy versions" }
        @if versions.is_empty() { p { "No policy has been applied." } } @else {
            p { "The stored versions that were active in the period. Their signatures were verified for this report." }
            (table(&["Version", "Applied", "Mode", "Signed by", "Applied by", "Comment"], html! {
                @for version in versions { tr {
                    td { (version.stored.version) }
                    td { (time(&version.stored.applied)) }
                    td {
                        (version.stored.mode)
                        @if version.permissive_zones > 0 { br; span.badge.bad { "permissive zones: " (version.permissive_zones) } }
                    }
                    td {
                        (text(&version.signed_by.join("\n")))
                        @if let Some(why) = &version.not_verified { span.badge.unknown { "not known" } (text(why)) }
                    }
                    td { (text(&version.stored.applied_by)) }
                    td { (text(&version.stored.comment)) " " span.muted { (version.stored.state_text()) } }
                } }
            }))
        }
    }
}

fn zones(policy: &ActivePolicy) -> Html {
    html! {
        h2 { "Zones of policy " (policy.version) }
        @if policy.mode != "enforcing" { p { span.badge.bad { "This policy is permissive: it logs denials, and enforces none." } } }
        @if policy.allows_by_default { p { span.badge.bad { "This policy allows whatever no rule denies. The map shows only its rules." } } }
        @if policy.zones.len() <= map::MAX_ZONES {
            p { "An arrow leads from a client to a server for which a rule allows traffic. A deny may override it." }
            (map::draw(policy))
        }
        (table(&["Zone", "ScID", "Operator", "Files", "Client of"], html! {
            @for zone in &policy.zones { tr {
                td.plain { (zone.name) @if zone.permissive { " " span.badge.bad { "permissive" } } }
                td { (zone.scid) }
                td.plain { (text(zone.operator.as_deref().unwrap_or_default())) }
                td.plain { (zone.files) }
                td {
                    @let grants = policy.grants.range((zone.name.clone(), String::new())..);
                    (Vec::from_iter(grants.take_while(|(from, _)| *from == zone.name).map(|(_, to)| to.as_str())).join(", "))
                }
            } }
        }))
    }
}

fn reach(reach: &[Between]) -> Html {
    html! {
        h2 { "Reach between operators" }
        @if reach.is_empty() {
            p { "Not known: the policy does not have two operators. Declare each as an include or a group, or use accounts." }
        } @else {
            p { "The shortest chains by which one operator can reach or influence another when the policy is enforced." }
        }
        @for between in reach {
            details {
                summary {
                    b { (between.from) " → " (between.to.as_deref().unwrap_or("any other operator")) } " "
                    @if between.chains.is_empty() { span.badge.good { "no chain" } }
                    @for chain in &between.chains {
                        span.badge.bad {
                            @match &chain.zones[..] {
                                [_, bridges @ .., _] if !bridges.is_empty() => { "through " (bridges.join(", ")) },
                                _ => { "directly" },
                            }
                        } " "
                    }
                    @if between.more { span.muted { "and more" } }
                }
                @for chain in &between.chains {
                    p { b { (chain.zones.join(" → ")) } }
                    ul { @for step in &chain.steps { @for way in &step.ways { li { (step.from) " → " (step.to) ": " (text(&way.text)) } } } }
                }
            }
        }
    }
}

fn rules(policy: &ActivePolicy) -> Html {
    html! {
        h2 { "Rules of policy " (policy.version) }
        @if let Some(gaps) = &policy.use_gaps { p { span.badge.unknown { "Uses are not fully known" } " " (text(gaps)) } }
        (table(&["Place", "Rule", "Comment", "Last use in the period"], html! {
            @for rule in &policy.rules { tr {
                td.plain { (text(rule.name.file.as_deref().unwrap_or_default())) " line " (rule.name.line) }
                td.wide { code { (text(&rule.text)) } }
                td { (text(rule.name.comment.as_deref().unwrap_or_default())) }
                td.plain {
                    @match &rule.last_use {
                        Some(moment) => (time(moment)),
                        None if rule.observable => "none recorded",
                        None => span.muted { "not observable" },
                    }
                }
            } }
        }))
    }
}
