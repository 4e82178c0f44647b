// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy diff`: every decision in which two policies differ, and the rules that make it.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write},
    path::Path,
};

use dsi_engine::ScId;
use dsp_schema::foresight::{
    Change, Deed, Difference, Outcome, Pairing, Pairs, Set, Setting, What, Words, difference,
};
use serde::Serialize;

use super::{
    foresight::{Asked, RuleReport, Where, in_short},
    traffic::{Recorded, Traffic},
};
use crate::{
    cli::PolicyDiff,
    event::printable,
    failure::{Exit, Failure},
    output::{Output, Report},
    recorded,
};

/// Rules of one side that people are shown; machines get all of them.
const SHOWN_RULES: usize = 4;

#[derive(Serialize)]
struct End {
    scid: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
}

/// Several zones.
#[derive(Serialize)]
struct Zones {
    /// First and last ScID of each run.
    ranges: Vec<(u128, u128)>,
    /// The group or range that has exactly these.
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
}

/// All pairs that a change is about; its other keys name the first one.
#[derive(Serialize)]
struct Group {
    sources: Zones,
    #[serde(skip_serializing_if = "Option::is_none")]
    targets: Option<Zones>,
    pairing: Pairing,
    pairs: u128,
}

/// What a decision is about.
#[derive(Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum About {
    Permission {
        class: &'static str,
        permission: &'static str,
        source: End,
        #[serde(skip_serializing_if = "Option::is_none")]
        target: Option<End>,
        #[serde(flatten)]
        place: Box<Where>,
        /// Names of AF_UNIX sockets; all if it is empty.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        paths: Vec<String>,
        was: &'static str,
        /// `allowed`, `denied`, or `told`: allowed, and told to the audit for a staged rule.
        now: &'static str,
    },
    Transition {
        parent: End,
        binary: End,
        /// What the process became, if it might execute it.
        was: Option<End>,
        now: Option<End>,
        /// Whose processes; all if it is empty.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        jobs: Vec<String>,
    },
    SocketLabel {
        protocol: &'static str,
        ports: Vec<String>,
        /// Whose the sockets were; their process' if it is none.
        was: Option<End>,
        now: Option<End>,
    },
    Hosting {
        zone: End,
        #[serde(skip_serializing_if = "Option::is_none")]
        nodes: Option<dsp_schema::foresight::Brief>,
        now: &'static str,
    },
    Workload {
        #[serde(skip_serializing_if = "Option::is_none")]
        path: Option<String>,
        /// Whose processes; all if it is empty.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        jobs: Vec<String>,
        /// The zone that they got; the default one if it is none.
        was: Option<End>,
        now: Option<End>,
    },
}

#[derive(Serialize)]
struct ChangeReport {
    #[serde(flatten)]
    about: About,
    #[serde(flatten)]
    group: Option<Group>,
    before: Vec<RuleReport>,
    after: Vec<RuleReport>,
    /// Recorded flows that it would have met.
    #[serde(skip_serializing_if = "Option::is_none")]
    flows: Option<u64>,
}

/// A line for people, with the rules of both sides.
struct Line {
    text: String,
    before: Vec<String>,
    after: Vec<String>,
    flows: Option<u64>,
}

/// All in which two policies differ.
#[derive(Serialize)]
pub struct Differs {
    before: String,
    after: String,
    settings: Vec<Setting>,
    changes: Vec<ChangeReport>,
    /// Whether more decisions differ than are listed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    incomplete: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    recorded: Option<Recorded>,
    #[serde(skip)]
    lines: Vec<Line>,
}

impl Report for Differs {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        for Setting {
            name,
            before,
            after,
        } in &self.settings
        {
            writeln!(
                out,
                "! {name} is {after}, was {before}{}",
                meaning(name, after)
            )?;
        }
        for line in &self.lines {
            writeln!(out, "{}", printable(&line.text))?;
            writeln!(out, "    before: {}", listed(&line.before))?;
            writeln!(out, "    after:  {}", listed(&line.after))?;
            if let Some(flows) = line.flows {
                writeln!(out, "    recorded: {flows} flows")?;
            }
        }
        if self.settings.is_empty() && self.changes.is_empty() {
            writeln!(
                out,
                "no decision differs between {} and {}",
                self.before, self.after
            )?;
        } else {
            Summary::of(self).text(out)?;
        }
        match &self.recorded {
            Some(recorded) => recorded.text(out),
            None => Ok(()),
        }
    }
}

/// How much differs between two policies.
#[derive(Serialize)]
pub struct Summary {
    before: String,
    after: String,
    allowed: usize,
    denied: usize,
    otherwise: usize,
    settings: usize,
    /// Whether more decisions differ than are counted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    incomplete: bool,
}

impl Summary {
    fn of(differs: &Differs) -> Self {
        let of = |sign: char| {
            differs
                .lines
                .iter()
                .filter(|line| line.text.starts_with(sign))
                .count()
        };
        Self {
            before: differs.before.clone(),
            after: differs.after.clone(),
            allowed: of('+'),
            denied: of('-'),
            otherwise: of('~'),
            settings: differs.settings.len(),
            incomplete: differs.incomplete,
        }
    }

    /// Whether no decision differs.
    pub fn is_empty(&self) -> bool {
        self.allowed + self.denied + self.otherwise + self.settings == 0 && !self.incomplete
    }

    /// In one line.
    pub fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "{} -> {}: {} allowed, {} denied, {} changed otherwise, {} settings",
            self.before, self.after, self.allowed, self.denied, self.otherwise, self.settings
        )?;
        if self.incomplete {
            writeln!(
                out,
                "INCOMPLETE: too many cases to compare, and more decisions may differ; compare the policies in smaller steps"
            )?;
        }
        Ok(())
    }
}

fn meaning(name: &str, after: &str) -> &'static str {
    match (name, after) {
        ("mode", "permissive") => ": nothing is refused any more, what would be is audited",
        ("mode", _) => ": what is denied is refused",
        ("default", "allow") => ": what no rule of either policy names was denied and is allowed",
        ("default", _) => ": what no rule of either policy names was allowed and is denied",
        ("kernel_sockets", "default") => {
            ": the kernel's own sockets, such as NFS, are checked as default"
        }
        ("kernel_sockets", _) => ": the kernel's own sockets, such as NFS, are not checked",
        _ => "",
    }
}

fn listed(rules: &[String]) -> String {
    let shown = rules.len().min(SHOWN_RULES);
    let more = match rules.len() - shown {
        0 => String::new(),
        more => format!("; and {more} more rules"),
    };
    match shown {
        0 => "no rule".to_owned(),
        _ => format!("{}{more}", rules[..shown].join("; ")),
    }
}

/// The two policies.
struct Pair<'p> {
    before: &'p Asked,
    after: &'p Asked,
    /// Recorded flows of each change, if they were counted.
    hits: Vec<u64>,
}

impl Pair<'_> {
    fn words(&self) -> Words<'_> {
        Words::of_both(self.before.policy.names(), self.after.policy.names())
    }

    fn end(&self, scid: ScId) -> End {
        let name = |asked: &Asked| asked.policy.names().context(scid.0).map(str::to_owned);
        End {
            scid: scid.0,
            name: name(self.after).or_else(|| name(self.before)),
        }
    }

    fn zones(&self, zones: &Set) -> Zones {
        let name = |asked: &Asked| asked.policy.group_of(zones).map(str::to_owned);
        Zones {
            ranges: zones.ranges().to_vec(),
            name: name(self.after).or_else(|| name(self.before)),
        }
    }

    /// The words for the sources and the targets of a change. The name of a group comes with its members, as it may have
    /// had others before.
    fn called(&self, words: &Words<'_>, what: &What) -> [String; 2] {
        let Some(pairs) = what.pairs() else {
            let ends = what.ends().map(|(source, target)| [source, target]);
            return ends.map_or_else(Default::default, |ends| ends.map(|scid| words.zone(scid)));
        };
        let called = |zones: &Set| match (zones.only(), self.zones(zones).name) {
            (Some(_), _) => words.zones(zones).to_string(),
            (None, Some(name)) => format!("{name} ({})", words.zones(zones)),
            (None, None) => format!("({})", words.zones(zones)),
        };
        let (sources, targets) = (called(&pairs.sources), called(&pairs.targets));
        match pairs.pairing {
            Pairing::All => [sources, targets],
            Pairing::Others => [sources, format!("other zones of {targets}")],
            Pairing::Own => [sources, "the same zone".to_owned()],
        }
    }

    /// A change, for machines.
    fn report(&self, words: &Words<'_>, change: &Change, flows: Option<u64>) -> ChangeReport {
        let rules = |asked: &Asked, ids: &BTreeSet<u32>| {
            ids.iter().filter_map(|id| asked.rule(*id)).collect()
        };
        let group = change.what.pairs().map(|pairs| Group {
            sources: self.zones(&pairs.sources),
            targets: (!pairs.targets.contains(ScId::KERNEL.0.into()))
                .then(|| self.zones(&pairs.targets)),
            pairing: pairs.pairing,
            pairs: pairs.count(),
        });
        ChangeReport {
            about: self.about(words, &change.what),
            group,
            before: rules(self.before, &change.before),
            after: rules(self.after, &change.after),
            flows,
        }
    }

    fn about(&self, words: &Words<'_>, what: &What) -> About {
        match what {
            What::Group { what, .. } => self.about(words, what),
            What::Workload {
                path,
                jobs,
                before,
                after,
            } => About::Workload {
                path: path.clone(),
                jobs: jobs.clone(),
                was: before.map(|scid| self.end(scid)),
                now: after.map(|scid| self.end(scid)),
            },
            What::Permission {
                matter,
                space,
                before,
                after,
            }
            | What::Unix {
                matter,
                space,
                before,
                after,
                ..
            } => About::Permission {
                class: matter.deed.class(),
                permission: matter.deed.permission(),
                source: self.end(matter.source),
                target: (!matter.deed.is_system()).then(|| self.end(matter.target)),
                place: Box::new(Where::of(words, space, &matter.domain())),
                paths: paths(what).to_vec(),
                was: before.name(),
                now: after.name(),
            },
            What::Transition {
                parent,
                binary,
                before,
                after,
                jobs,
            } => About::Transition {
                parent: self.end(*parent),
                binary: self.end(*binary),
                was: before.map(|scid| self.end(scid)),
                now: after.map(|scid| self.end(scid)),
                jobs: jobs.clone(),
            },
            What::SocketLabel {
                protocol,
                ports,
                before,
                after,
            } => About::SocketLabel {
                protocol: protocol_name(*protocol),
                ports: words.port_list(ports),
                was: before.map(|scid| self.end(scid)),
                now: after.map(|scid| self.end(scid)),
            },
            What::Hosting {
                scid,
                nodes,
                allowed,
            } => About::Hosting {
                zone: self.end(*scid),
                nodes: words.all_nodes(nodes),
                now: verdict(*allowed),
            },
        }
    }

    /// The changes for people: what may be done by the same to the same in one line.
    fn lines(&self, words: &Words<'_>, changes: &[Change]) -> Vec<Line> {
        type Rules = (BTreeSet<u32>, BTreeSet<u32>, Option<u64>);
        let mut lines: Vec<(Sentence, Rules)> = Vec::new();
        type Alike<'c> = (&'static str, [Outcome; 2], [String; 3], Option<&'c Pairs>);
        let mut known: BTreeMap<Alike<'_>, usize> = BTreeMap::new();
        for (n, change) in changes.iter().enumerate() {
            let flows = self.hits.get(n).copied();
            let rules = (change.before.clone(), change.after.clone(), flows);
            let called = self.called(words, &change.what);
            let (What::Permission {
                matter,
                space,
                before,
                after,
            }
            | What::Unix {
                matter,
                space,
                before,
                after,
                ..
            }) = change.what.first()
            else {
                lines.push((Sentence::Whole(other(words, &change.what, called)), rules));
                continue;
            };
            let (source, mut target) = words.ends_called(called, matter, space, &matter.domain());
            // All of them: one that is left out could be the one that commands systemd.
            if let paths @ [_, ..] = paths(change.what.first()) {
                target += &format!(" at {}", paths.join(", "));
            }
            let when = words.when(space, &matter.domain());
            let key = (
                matter.deed.class(),
                [*before, *after],
                [source.clone(), target.clone(), when.clone()],
                change.what.pairs(),
            );
            let verb = verb(matter.deed);
            match known.get(&key).and_then(|n| lines.get_mut(*n)) {
                Some((Sentence::May { verbs, .. }, all)) => {
                    verbs.push(verb);
                    all.0.extend(rules.0);
                    all.1.extend(rules.1);
                    all.2 = all.2.zip(rules.2).map(|(flows, more)| flows + more);
                }
                _ => {
                    known.insert(key, lines.len());
                    lines.push((
                        Sentence::May {
                            outcomes: [*before, *after],
                            class: matter.deed.class(),
                            source,
                            verbs: vec![verb],
                            target,
                            when,
                        },
                        rules,
                    ));
                }
            }
        }
        let told = |asked: &Asked, rules: BTreeSet<u32>| {
            rules
                .into_iter()
                .map(|id| asked.policy.rule_in_words(id, &asked.name))
                .collect()
        };
        lines
            .into_iter()
            .map(|(sentence, (before, after, flows))| Line {
                text: sentence.text(),
                before: told(self.before, before),
                after: told(self.after, after),
                flows,
            })
            .collect()
    }
}

enum Sentence {
    May {
        outcomes: [Outcome; 2],
        class: &'static str,
        source: String,
        verbs: Vec<&'static str>,
        target: String,
        when: String,
    },
    Whole(String),
}

impl Sentence {
    fn text(self) -> String {
        match self {
            Self::Whole(text) => text,
            Self::May {
                outcomes,
                class,
                source,
                verbs,
                target,
                when,
            } => {
                let (sign, may, told) = match outcomes {
                    [_, Outcome::Denied] => ('-', "may no longer", ""),
                    [Outcome::Denied, Outcome::Told] => ('+', "may now", ", which is told"),
                    [Outcome::Denied, _] => ('+', "may now", ""),
                    [_, Outcome::Told] => ('~', "may still", ", which is now told"),
                    [..] => ('~', "may still", ", which is no longer told"),
                };
                let object = match class {
                    "network" => format!(" to {target}"),
                    "socket" => format!(" sockets of {target}"),
                    "process" => format!(" processes of {target}"),
                    _ => String::new(),
                };
                format!(
                    "{sign} {source} {may} {}{object}{when}{told} ({class})",
                    verbs.join(", ")
                )
            }
        }
    }
}

fn paths(what: &What) -> &[String] {
    match what {
        What::Unix { paths, .. } => paths,
        _ => &[],
    }
}

fn verb(deed: Deed) -> &'static str {
    match deed {
        Deed::Datagram => "send datagrams",
        deed => deed.permission(),
    }
}

const fn verdict(allowed: bool) -> &'static str {
    if allowed { "allowed" } else { "denied" }
}

const fn protocol_name(protocol: u8) -> &'static str {
    if protocol == 6 { "tcp" } else { "udp" }
}

/// A change that is none of a permission.
fn other(words: &Words<'_>, what: &What, [source, target]: [String; 2]) -> String {
    match what.first() {
        What::Workload {
            path,
            jobs,
            before,
            after,
        } => {
            let program = path.as_ref().map(|path| format!(" of {path}"));
            let whose = (!jobs.is_empty()).then(|| format!(" ({})", jobs.join("; ")));
            let zone = |scid: &Option<ScId>| words.zone(scid.unwrap_or(ScId::DEFAULT));
            format!(
                "~ processes{}{} now run in {}, ran in {} (workload)",
                program.unwrap_or_default(),
                whose.unwrap_or_default(),
                zone(after),
                zone(before)
            )
        }
        What::Transition {
            parent,
            before,
            after,
            jobs,
            ..
        } => {
            let whose = in_short(jobs).map_or_else(String::new, |jobs| format!(" ({jobs})"));
            let who = format!("{source}{whose} that executes a binary of {target}");
            let became = |scid: &ScId| match what.pairs() {
                Some(pairs) if scid == parent && pairs.sources.only().is_none() => {
                    "its own zone".to_owned()
                }
                _ => words.zone(*scid),
            };
            match (before, after) {
                (Some(before), Some(after)) => {
                    format!(
                        "~ {who} now becomes {}, became {} (transition)",
                        became(after),
                        became(before)
                    )
                }
                (None, Some(after)) => {
                    format!("+ {who} now becomes {} (transition)", became(after))
                }
                (before, _) => format!(
                    "- {who} is now refused, became {} (transition)",
                    before.as_ref().map_or_else(String::new, became)
                ),
            }
        }
        What::SocketLabel {
            protocol,
            ports,
            before,
            after,
        } => {
            let whose = |scid: &Option<ScId>| {
                scid.map_or_else(
                    || "their process'".to_owned(),
                    |scid| format!("{}'s", words.zone(scid)),
                )
            };
            format!(
                "~ sockets of {} port {} are now {}, were {} (socket_label)",
                protocol_name(*protocol),
                words.port_list(ports).join(", "),
                whose(after),
                whose(before)
            )
        }
        What::Hosting { nodes, allowed, .. } => {
            let nodes = words
                .all_nodes(nodes)
                .map_or_else(|| "any node".to_owned(), |nodes| format!("node {nodes}"));
            let (sign, may) = match allowed {
                true => ('+', "may now"),
                false => ('-', "may no longer"),
            };
            format!("{sign} {nodes} {may} speak for {source} (hosting)")
        }
        // Told with others of its kind.
        What::Permission { .. } | What::Unix { .. } | What::Group { .. } => String::new(),
    }
}

/// `dsictl policy diff`
pub fn diff(arguments: &PolicyDiff, profile: &Path, output: &Output) -> Result<Exit, Failure> {
    // With one file, the policy before is the one in force.
    let before = arguments.second.as_ref().map(|_| arguments.first.as_path());
    let after = arguments.second.as_deref().unwrap_or(&arguments.first);
    let (before, after) = (
        Asked::open(before, profile)?,
        Asked::open(Some(after), profile)?,
    );
    let found = difference(&before.policy, &after.policy);
    let (mut hits, mut recorded) = (Vec::new(), None);
    if arguments.recorded || !arguments.events.is_empty() {
        let mut traffic = Traffic::between(&before.policy, &after.policy, &found.changes);
        recorded::each(&arguments.events, None, profile, &mut |refusal| {
            traffic.take(refusal);
        })?;
        let (counted, all) = traffic.counted();
        (hits, recorded) = (counted, Some(all));
    }
    let pair = Pair {
        before: &before,
        after: &after,
        hits,
    };
    let differs = Differs {
        recorded,
        ..compare(&pair, found)
    };
    output.report(&differs)?;
    Ok(
        if differs.settings.is_empty() && differs.changes.is_empty() {
            Exit::Ok
        } else {
            Exit::Failed
        },
    )
}

/// How much differs between two policies.
pub fn summary(before: &Asked, after: &Asked) -> Summary {
    Summary::of(&differs(before, after))
}

/// What differs between two policies.
pub fn differs(before: &Asked, after: &Asked) -> Differs {
    let found = difference(&before.policy, &after.policy);
    let hits = Vec::new();
    let pair = Pair {
        before,
        after,
        hits,
    };
    compare(&pair, found)
}

fn compare(pair: &Pair<'_>, found: Difference) -> Differs {
    let words = pair.words();
    let changes = found.changes.iter().enumerate();
    Differs {
        before: pair.before.name.clone(),
        after: pair.after.name.clone(),
        changes: changes
            .map(|(n, change)| pair.report(&words, change, pair.hits.get(n).copied()))
            .collect(),
        lines: pair.lines(&words, &found.changes),
        settings: found.settings,
        incomplete: found.incomplete,
        recorded: None,
    }
}
