// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Collects the paths that denied accesses need, and adds them to the zones' elements as `<files>`.

use std::collections::{BTreeMap, btree_map::Entry};

use dsi_engine::{Heap, ScId, files::Tree};
use dsp_schema::{
    Defaults, Policy,
    analysis::{Compiled, FileAddition, Proposal, ProposalError, with_files, zone_names},
    input::{encoding, files},
    policy::FilePath,
};

use super::{
    files::{FileAccess, Grant},
    occurrences::Occurrences,
    report::LeftOut,
};
use crate::{
    directories::{file_name, is_shared, move_advice},
    event::denial::Denial,
};

/// The maximum number of paths that are collected for one zone.
pub(super) const MAX_PATHS: usize = 500;

/// The accesses that need one path.
struct Wanted {
    /// The first of them, with which the rule is tested.
    example: FileAccess,
    seen: Occurrences,
    /// Whether the path itself was created or removed, and whether it was renamed.
    is_replaced: bool,
    is_renamed: bool,
    /// Whether its name is made from a PID or at random.
    varies: bool,
}

/// A `<files>` that was learned.
pub(super) struct FileRule {
    pub(super) addition: FileAddition,
    pub(super) seen: Occurrences,
    pub(super) warning: Option<&'static str>,
    /// The included file that declares its zone.
    pub(super) part: Option<String>,
    examples: Vec<FileAccess>,
}

/// The paths that each zone needs.
#[derive(Default)]
pub(super) struct FileLearner {
    /// Made for the first event.
    tree: Option<Tree<Heap>>,
    zones: BTreeMap<ScId, BTreeMap<Grant, Wanted>>,
}

impl FileLearner {
    /// Learns from an event, and returns whether the policy allows it already. The error says why nothing is proposed.
    pub(super) fn take(&mut self, event: &Denial, policy: &Compiled) -> Result<bool, &'static str> {
        let access = FileAccess::of(event)?;
        self.tree = self.tree.take().or_else(|| Tree::new(&policy.policy()));
        let tree = self.tree.as_ref().ok_or("out of memory")?;
        let Some(mut grant) = access.grant(event, policy, tree)? else {
            return Ok(true);
        };
        let paths = self.zones.entry(grant.zone).or_default();
        let above = grant.path.ancestors().map(|path| Grant {
            path,
            ..grant.clone()
        });
        let known = above
            .filter(|it| it.warning.is_none())
            .find(|it| paths.contains_key(it));
        grant = known.unwrap_or(grant);
        let is_replaced = access.changes_directory && access.path == grant.path;
        let varies = is_replaced && is_generated(&file_name(&grant.path), event.pid);
        let is_full = paths.len() >= MAX_PATHS;
        let wanted = match paths.entry(grant) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(_) if is_full => {
                return Err("too many paths for one zone; list a directory above them");
            }
            Entry::Vacant(entry) => entry.insert(Wanted {
                example: access,
                seen: Occurrences::default(),
                is_replaced: false,
                is_renamed: false,
                varies: false,
            }),
        };
        wanted.seen.note(event);
        wanted.is_replaced |= is_replaced;
        wanted.is_renamed |= is_replaced && event.hook == "inode_rename";
        wanted.varies |= varies;
        Ok(false)
    }

    /// Adds the rules to a proposal, and tests them. Also returns what has to be done by hand.
    pub(super) fn add_to(
        self,
        proposal: &mut Proposal,
    ) -> Result<(Vec<FileRule>, Vec<LeftOut>), ProposalError> {
        let (mut rules, mut left_out) = (Vec::new(), Vec::new());
        if self.zones.is_empty() {
            return Ok((rules, left_out));
        }
        let mut files =
            files::unpack("proposal", &proposal.source).map_err(|_| ProposalError::NoPlace)?;
        let defaults = proposal.policy.model().defaults;
        let declared = files
            .iter()
            .map(|it| zone_names(&encoding::decode("", &it.bytes).unwrap_or_default()));
        let declared: Vec<Vec<String>> = declared.collect();
        for (zone, paths) in self.zones {
            let name = proposal.policy.names().spell_context(zone.0);
            let index = declared.iter().position(|names| names.contains(&name));
            for mut rule in zone_rules(&name, paths, &mut left_out) {
                let added = match index {
                    Some(index) => add(&mut files, index, &mut rule, defaults)?,
                    None => Err(format!(
                        "only a <zone> can have <files>; declare {name} with one, in place of any <context>"
                    )),
                };
                match added {
                    Ok(()) => rules.push(rule),
                    Err(why) => left_out.push(LeftOut {
                        what: format!("{name} {}", without_comment(rule.addition).xml("")),
                        why,
                        times: rule.seen.count,
                    }),
                }
            }
        }
        let main = &mut files.first_mut().ok_or(ProposalError::NoPlace)?.bytes;
        let additions: Vec<FileAddition> = rules.iter().map(|it| it.addition.clone()).collect();
        proposal.main = with_files(&proposal.main, &additions).ok_or(ProposalError::NoPlace)?;
        *main = encoding::encode(main, &proposal.main);
        proposal.source = files::pack(&files);
        let document = Policy::parse_with("proposal", &proposal.source, defaults);
        proposal.policy =
            Compiled::of(document.map_err(|faults| ProposalError::Faults(Box::new(faults)))?)?;
        let tree = Tree::new(&proposal.policy.policy()).ok_or(ProposalError::Refused)?;
        let is_allowed = rules
            .iter()
            .flat_map(|it| &it.examples)
            .all(|it| it.is_allowed(&tree));
        is_allowed
            .then_some((rules, left_out))
            .ok_or(ProposalError::Refused)
    }
}

fn without_comment(mut addition: FileAddition) -> FileAddition {
    addition.comment = None;
    addition
}

/// Adds a rule to an included file, unless the main document forbids that. The inner error says why it does.
fn add(
    files: &mut [files::File],
    index: usize,
    rule: &mut FileRule,
    defaults: Defaults,
) -> Result<Result<(), String>, ProposalError> {
    // The main document gets all its rules at once.
    if index == 0 {
        return Ok(Ok(()));
    }
    let (name, before) = (files[index].name.clone(), files[index].bytes.clone());
    let text = encoding::decode(&name, &before).map_err(|_| ProposalError::NoPlace)?;
    let text =
        with_files(&text, std::slice::from_ref(&rule.addition)).ok_or(ProposalError::NoPlace)?;
    files[index].bytes = encoding::encode(&before, &text);
    let Err(faults) = Policy::parse_with("proposal", &files::pack(files), defaults) else {
        rule.part = Some(name);
        return Ok(Ok(()));
    };
    files[index].bytes = before;
    let fault = faults
        .reports()
        .next()
        .map(|it| format!("{}; {}", it.message, it.help));
    Ok(Err(fault.unwrap_or_default()))
}

/// One rule for a zone's harmless paths. Each dangerous path has its own, so that it is easy to delete.
fn zone_rules(
    name: &str,
    paths: BTreeMap<Grant, Wanted>,
    left_out: &mut Vec<LeftOut>,
) -> Vec<FileRule> {
    let renamed = paths.iter().filter(|(_, it)| it.is_renamed);
    let renamed: Vec<FilePath> = renamed.map(|(it, _)| it.path.clone()).collect();
    let mut temporary: BTreeMap<FilePath, LeftOut> = BTreeMap::new();
    let mut rules: Vec<FileRule> = Vec::new();
    for (
        Grant {
            warning,
            role,
            path,
            ..
        },
        wanted,
    ) in paths
    {
        let varies =
            wanted.varies || (wanted.is_replaced && renamed.iter().any(|it| is_sibling(&path, it)));
        if let Some(directory) = path.parent().filter(|it| varies && is_shared(it)) {
            let note = temporary
                .entry(directory)
                .or_insert_with_key(|directory| LeftOut {
                    what: format!("{name} file:write of temporary files such as {path}"),
                    why: move_advice(directory, name),
                    times: 0,
                });
            note.times += wanted.seen.count;
            continue;
        }
        // The harmless paths come first.
        if warning.is_some() || rules.is_empty() {
            rules.push(FileRule {
                addition: FileAddition::to(name),
                seen: Occurrences::default(),
                warning,
                part: None,
                examples: Vec::new(),
            });
        }
        if let Some(rule) = rules.last_mut() {
            rule.addition.add(path, role);
            rule.seen.add(&wanted.seen);
            rule.examples.push(wanted.example);
            rule.addition.comment = Some(rule.seen.comment_with(warning));
        }
    }
    left_out.extend(temporary.into_values());
    rules
}

/// Whether a name has the PID of its creator, ends as mkstemp(3) makes it, or is the kernel's for an unnamed file.
fn is_generated(name: &str, pid: u32) -> bool {
    let end = name
        .as_bytes()
        .last_chunk::<6>()
        .map_or(&[][..], |it| &it[..]);
    let is_random = end.iter().all(u8::is_ascii_alphanumeric)
        && end.iter().skip(1).any(u8::is_ascii_uppercase)
        && !end.iter().all(u8::is_ascii_uppercase);
    let mut numbers = name.split(|c: char| !c.is_ascii_digit());
    is_random || name.starts_with('#') || (pid > 1 && numbers.any(|it| it == pid.to_string()))
}

/// Whether a path is beside a renamed file, and has its name with more than a fixed ending such as `.tmp`.
fn is_sibling(path: &FilePath, renamed: &FilePath) -> bool {
    let name = file_name(path);
    let ending = name
        .split_once(&file_name(renamed))
        .map_or("", |(_, it)| it);
    path.parent() == renamed.parent()
        && (ending.len() >= 6 || ending.contains(|c: char| c.is_ascii_digit()))
}
