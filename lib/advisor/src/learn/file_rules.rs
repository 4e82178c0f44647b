// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Collects denied accesses to files, and adds the paths that they need to the zones' elements as `<files>`.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use dsi_engine::{
    Heap, ScId,
    files::{Access, Tree},
    image::FileRole,
    text::escape_unprintable,
};
use dsp_schema::{
    Defaults, Policy,
    analysis::{Compiled, FileAddition, Proposal, ProposalError, with_files, zone_names},
    input::{encoding, files},
    policy::{FilePath, Part},
};

use super::{occurrences::Occurrences, rejected::REJECTED, report::LeftOut};
use crate::{
    bisect,
    event::denial::Denial,
    paths::{
        access::FileAccess,
        code::Running,
        idioms::IDIOMS,
        machine::Machine,
        places::Change,
        proposer::{Grant, Kind, Proposer},
    },
};

/// The maximum number of paths that are proposed for one zone.
pub(super) const MAX_PATHS: usize = 500;
/// The maximum number of distinct accesses that are kept.
const MAX_ACCESSES: usize = 200_000;

/// A `<files>` that was learned.
pub(super) struct FileRule {
    pub(super) addition: FileAddition,
    pub(super) seen: Occurrences,
    pub(super) kind: Kind,
    /// The included file that declares its zone.
    pub(super) part: Option<String>,
    /// The positions of the accesses that it is for.
    accesses: Vec<usize>,
}

/// What was learned about files.
#[derive(Default)]
pub(super) struct LearnedFiles {
    pub(super) rules: Vec<FileRule>,
    pub(super) left_out: Vec<LeftOut>,
    /// What may stop working, and how to decide.
    pub(super) notes: Vec<String>,
}

/// The accesses that need a rule.
pub(super) struct FileLearner<'p> {
    policy: &'p Compiled,
    /// Made for the first event.
    proposer: Option<Proposer<'p>>,
    /// The paths of the policy with its rejected rules.
    rejected: Option<Tree<Heap>>,
    accesses: Vec<FileAccess>,
    /// The events of each access.
    seen: Vec<Occurrences>,
    positions: HashMap<(ScId, Access, FilePath, Change, bool), usize>,
    pub(super) running: Running,
    /// The zones that look for another's process, each with the program that does.
    checking: BTreeSet<(ScId, String)>,
}

impl<'p> FileLearner<'p> {
    pub(super) fn new(policy: &'p Compiled, rejected: Option<&Compiled>) -> Self {
        Self {
            policy,
            proposer: None,
            rejected: rejected.and_then(|it| Tree::new(&it.policy())),
            accesses: Vec::new(),
            seen: Vec::new(),
            positions: HashMap::new(),
            running: Running::default(),
            checking: BTreeSet::new(),
        }
    }

    /// Learns from an event, and returns whether the policy allows it already. The error says why nothing is proposed.
    pub(super) fn take(&mut self, event: &Denial) -> Result<bool, &'static str> {
        let zone = ScId(event.sscid);
        let looks = event.permission == "process" && IDIOMS.process_check.has(&event.comm);
        if looks && self.policy.model().file_mode_of(zone).is_strict() {
            self.checking.insert((zone, event.comm.clone()));
        }
        let access = FileAccess::of(event)?;
        self.proposer = self.proposer.take().or_else(|| Proposer::new(self.policy));
        let proposer = self.proposer.as_ref().ok_or("out of memory")?;
        if !proposer.needs_rule(&access, event)? {
            return Ok(true);
        }
        if self
            .rejected
            .as_ref()
            .is_some_and(|it| access.is_allowed(it))
        {
            return Err(REJECTED);
        }
        let (kind, usage) = (access.request.access, access.usage);
        let key = (
            zone,
            kind,
            access.path.clone(),
            usage.change,
            usage.is_deployer,
        );
        if self.accesses.len() >= MAX_ACCESSES && !self.positions.contains_key(&key) {
            return Err("too many files at a time; learn with --zone");
        }
        let position = *self.positions.entry(key).or_insert_with(|| {
            self.accesses.push(access);
            self.seen.push(Occurrences::default());
            self.seen.len() - 1
        });
        self.seen[position].note(event);
        Ok(false)
    }

    /// Adds the rules to a proposal, and tests them. The dangerous ones become comments, unless they are `wanted`.
    pub(super) fn add_to(
        self,
        proposal: &mut Proposal,
        machine: &Machine<'_>,
        wanted: bool,
    ) -> Result<LearnedFiles, ProposalError> {
        let names = self.policy.names();
        let mut learned = LearnedFiles::default();
        learned.notes.extend(self.checking.iter().map(|(zone, program)| {
            format!(
                "{}: {program} looks for other zones' processes, and will find none when the zone is enforced, so its check \
                 will fail; check the service's port instead, or set files=\"confined\" on the zone, which lets it read \
                 every file that is not private",
                names.spell_context(zone.0)
            )
        }));
        let mut files =
            files::unpack("proposal", &proposal.source).map_err(|_| ProposalError::NoPlace)?;
        let defaults = proposal.policy.model().defaults;
        let plan = self
            .proposer
            .as_ref()
            .map(|it| it.plan(&self.accesses, &self.running, machine));
        let mut plan = plan.unwrap_or_default();
        let declared = files
            .iter()
            .map(|it| zone_names(&encoding::decode("", &it.bytes).unwrap_or_default()));
        let declared: HashMap<String, usize> = (declared.enumerate())
            .flat_map(|(index, names)| names.into_iter().map(move |it| (it, index)))
            .collect();
        let mut rules = self.rules(plan.grants, &mut plan.left_out);
        for rule in &mut rules {
            rule.addition.is_commented = rule.kind.is_dangerous() && !wanted;
        }
        let refused = add_to_parts(&mut files, &declared, &mut rules, self.policy.model());
        for (mut rule, why) in rules.into_iter().zip(refused) {
            let Some(why) = why else {
                learned.rules.push(rule);
                continue;
            };
            rule.addition.comment = None;
            learned.left_out.push(LeftOut {
                what: format!("{} {}", rule.addition.zone, rule.addition.xml("")),
                why,
                times: rule.seen.count,
            });
        }
        let main = &mut files.first_mut().ok_or(ProposalError::NoPlace)?.bytes;
        let additions = Vec::from_iter(learned.rules.iter().map(|it| it.addition.clone()));
        proposal.main = with_files(&proposal.main, &additions).ok_or(ProposalError::NoPlace)?;
        *main = encoding::encode(main, &proposal.main);
        let source = files::pack(&files);
        if source != proposal.source {
            let document = Policy::parse_with("proposal", &source, defaults);
            proposal.policy =
                Compiled::of(document.map_err(|faults| ProposalError::Faults(Box::new(faults)))?)?;
            proposal.source = source;
        }
        if self.proposer.is_some() {
            let tree = Tree::new(&proposal.policy.policy()).ok_or(ProposalError::Refused)?;
            let in_force = learned.rules.iter().filter(|it| !it.addition.is_commented);
            let unmet = in_force
                .flat_map(|it| &it.accesses)
                .map(|it| (*it, UNMET.to_owned()));
            plan.left_out.extend(unmet);
            plan.left_out
                .retain(|(it, _)| !self.accesses[*it].is_allowed(&tree));
            learned.left_out.extend(self.summary(plan.left_out));
        }
        learned.notes.extend(plan.notes);
        learned.notes.extend(plan.unsearched.first().map(|path| {
            format!(
                "this machine lacks {} of the new writable paths, such as {path}, so they were not searched for programs, \
                 which strict zones will no longer run there; run learn on a node that has them",
                plan.unsearched.len()
            )
        }));
        learned.notes = learned
            .notes
            .iter()
            .map(|it| escape_unprintable(it))
            .collect();
        Ok(learned)
    }

    /// One rule for a zone's harmless paths, and one that protects its code. Each path with a warning has its own, so that it
    /// can be judged alone.
    fn rules(
        &self,
        grants: BTreeMap<Grant, Vec<usize>>,
        left_out: &mut Vec<(usize, String)>,
    ) -> Vec<FileRule> {
        let (mut rules, mut counts) = (Vec::<FileRule>::new(), HashMap::new());
        for (
            Grant {
                zone,
                kind,
                role,
                path,
            },
            accesses,
        ) in grants
        {
            let count: &mut usize = counts.entry(zone).or_default();
            *count += 1;
            if *count > MAX_PATHS && !accesses.is_empty() {
                let why = "too many paths for one zone; list a directory above them";
                left_out.extend(accesses.iter().map(|it| (*it, why.to_owned())));
                continue;
            }
            let name = self.policy.names().spell_context(zone.0);
            let is_alike = |it: &FileRule| it.addition.zone == name && it.kind == kind;
            if kind.warning().is_some() || !rules.last().is_some_and(is_alike) {
                rules.push(FileRule {
                    addition: FileAddition::to(&name),
                    seen: Occurrences::default(),
                    kind,
                    part: None,
                    accesses: Vec::new(),
                });
            }
            if let Some(rule) = rules.last_mut() {
                match role {
                    FileRole::Execute => rule.addition.add(path, role),
                    // A path below another one can be needed, if the zone has a rule between them.
                    _ => drop(rule.addition.paths.entry(path).or_insert(role)),
                }
                accesses
                    .iter()
                    .for_each(|it| rule.seen.add(&self.seen[*it]));
                rule.accesses.extend(accesses);
            }
        }
        for rule in &mut rules {
            rule.addition.comment = Some(match rule.kind {
                Kind::Protects => {
                    "learned: keeps this code read-only and running below a writable path"
                        .to_owned()
                }
                kind => rule.seen.comment_with(kind.warning()),
            });
        }
        rules
    }

    /// One entry for each zone and reason, with an example.
    fn summary(&self, left_out: Vec<(usize, String)>) -> Vec<LeftOut> {
        let mut all: BTreeMap<(ScId, String), (usize, u64, bool)> = BTreeMap::new();
        for (position, why) in left_out {
            let key = (self.accesses[position].request.zone, why);
            let (first, times, are_several) = all.entry(key).or_insert((position, 0, false));
            *times += self.seen[position].count;
            *are_several |= self.accesses[*first].path != self.accesses[position].path;
        }
        let entry =
            |((zone, why), (first, times, are_several)): ((ScId, String), (usize, u64, bool))| {
                let FileAccess { request, path, .. } = &self.accesses[first];
                let (zone, access) = (
                    self.policy.names().spell_context(zone.0),
                    request.access.name(),
                );
                let more = if are_several { " and others" } else { "" };
                LeftOut {
                    what: format!("{zone} file:{access} {path}{more}"),
                    why,
                    times,
                }
            };
        all.into_iter().map(entry).collect()
    }
}

const UNMET: &str = "it is still denied with the learned rules, or needs one that is left out; ask `dsictl policy can` why";

/// Adds the rules for zones of included files to those files. `declared` has the file of each zone. Returns why each rule
/// is refused, if it is.
fn add_to_parts(
    files: &mut Vec<files::File>,
    declared: &HashMap<String, usize>,
    rules: &mut [FileRule],
    policy: &Policy,
) -> Vec<Option<String>> {
    let parts: HashMap<&str, &Part> = policy
        .parts
        .iter()
        .map(|part| (&*part.name, part))
        .collect();
    let mut refused = vec![None; rules.len()];
    let mut included = Vec::new();
    for (position, rule) in rules.iter_mut().enumerate() {
        let zone = &rule.addition.zone;
        match declared.get(zone) {
            None => {
                refused[position] = Some(format!(
                    "only a <zone> can have <files>; declare {zone} with one, in place of any <context>"
                ));
            }
            // The main document gets all its rules later.
            Some(0) => {}
            Some(&file) => {
                let name = &files[file].name;
                refused[position] = parts.get(&**name).and_then(|part| undelegated(rule, part));
                rule.part = Some(name.clone());
                included.extend(refused[position].is_none().then_some((position, file)));
            }
        }
    }
    let failures = bisect::failures(&included, |some| {
        let additions = some
            .iter()
            .map(|&(position, file)| (file, &rules[position].addition));
        *files = extended(files, additions, policy.defaults)?;
        Ok(())
    });
    for (n, why) in failures {
        refused[included[n].0] = Some(why);
    }
    refused
}

/// Why a part cannot have a rule, if a path is outside its delegation. The parser would refuse that too, but thousands of
/// rules may have this fault, and it reads the whole policy to find each.
fn undelegated(rule: &FileRule, part: &Part) -> Option<String> {
    let is_delegated = |path: &FilePath| part.paths.iter().any(|top| path.is_within(top));
    let mut paths = rule.addition.paths.keys();
    let path = paths.find(|path| !rule.kind.is_dangerous() && !is_delegated(path))?;
    Some(escape_unprintable(&format!(
        "{path} is not delegated to {}; have the main document add it to the part's delegation: <include paths=\"{path}\" ...>",
        part.name
    )))
}

/// The files with more rules, each of which comes with the position of its file. The error says why the result is no valid
/// policy.
fn extended<'r>(
    files: &[files::File],
    additions: impl Iterator<Item = (usize, &'r FileAddition)>,
    defaults: Defaults,
) -> Result<Vec<files::File>, String> {
    let mut by_file: BTreeMap<usize, Vec<FileAddition>> = BTreeMap::new();
    for (file, addition) in additions {
        by_file.entry(file).or_default().push(addition.clone());
    }
    let mut files = files.to_vec();
    for (file, additions) in by_file {
        let file = &mut files[file];
        let text = encoding::decode(&file.name, &file.bytes).ok();
        let text = text.and_then(|text| with_files(&text, &additions));
        let text = text.ok_or_else(|| ProposalError::NoPlace.to_string())?;
        file.bytes = encoding::encode(&file.bytes, &text);
    }
    let Err(faults) = Policy::parse_with("proposal", &files::pack(&files), defaults) else {
        return Ok(files);
    };
    let fault = faults.reports().next();
    Err(fault.map_or_else(String::new, |fault| {
        format!("{}; {}", fault.message, fault.help)
    }))
}
