// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The sentences that explain a decision on a file, and the rule that would allow the access.

use super::answer::{FileAnalysis, FileCause, FileFinding, FileQuestion};
use crate::analysis::{Describer, Outcome};
use dsi_engine::Reason;
use dsi_engine::files::{AREAS, Access, Area};
use dsi_engine::image::FileRole;

/// The warning about a path that accounts would get under `write`.
pub const SHARED_BY_ACCOUNTS: &str =
    "all accounts would share it; to give each its own files, list a directory under own";

impl FileQuestion {
    /// The element that allows the access when it is added to the zone.
    pub(crate) fn rule(&self) -> String {
        // The names of a zone's own files in these places vary, and `execute` on the place covers only its own.
        let mut places = AREAS
            .iter()
            .filter(|(_, it)| matches!(it, Area::Shared | Area::Engine));
        match places.find(|(it, _)| self.access == Access::Execute && self.path.is_within(it)) {
            Some((place, _)) => format!("<files execute=\"{place}\"/>"),
            None => format!("<files {}=\"{}\"/>", self.access.name(), self.path),
        }
    }

    /// The element that removes this cause of a denial, and why it would weaken the zone.
    pub fn remedy(&self, cause: FileCause) -> (String, Option<String>) {
        let path = &self.path;
        match cause {
            FileCause::NotAProgram => (format!("<program path=\"{path}\"/>"), None),
            FileCause::NotReadable => (format!("<files read=\"{path}\"/>"), self.warning()),
            FileCause::Writable => (
                self.rule(),
                Some("the zone could then run whatever is written there".to_owned()),
            ),
            _ => (self.rule(), self.warning()),
        }
    }

    /// Why that element would undo the zone's confinement.
    pub(crate) fn warning(&self) -> Option<String> {
        let role = match self.access {
            Access::Write => FileRole::Write,
            _ => FileRole::Read,
        };
        let reason = self.path.hazard(role)?;
        Some(format!("{} is a way out: {reason}", self.path))
    }
}

impl FileAnalysis<'_> {
    /// As [`FileQuestion::remedy`], but `None` where the element would open one account's files to all.
    pub fn remedy(
        &self,
        question: &FileQuestion,
        cause: FileCause,
    ) -> Option<(String, Option<String>)> {
        let (rule, warning) = question.remedy(cause);
        if !self.policy.is_of_accounts(question.zone) {
            return Some((rule, warning));
        }
        let is_in_own = self
            .tree
            .is_in_own_path(&self.tree.locate(question.path.as_bytes()));
        if is_in_own && ![FileCause::Writable, FileCause::NotAProgram].contains(&cause) {
            return None;
        }
        let shared = (question.access == Access::Write).then(|| SHARED_BY_ACCOUNTS.to_owned());
        Some((rule, warning.or(shared)))
    }

    /// Describes the engine's result. `file` is what the main document is called.
    pub fn in_words(&self, question: &FileQuestion, finding: &FileFinding, file: &str) -> String {
        let words = Describer::of(&self.policy.names);
        let zone = words.zone(question.zone);
        let owner = finding.owner.map(|owner| words.zone(owner));
        let rule = self.policy.rule_in_words(finding.rule, file);
        let why = match (finding.cause, finding.reason) {
            (_, Reason::StagedGrant) => return format!("allowed and logged by the staged {rule}"),
            (_, Reason::StagedDeny) => {
                return format!("allowed and logged: the staged {rule} would deny it");
            }
            (FileCause::Listed, _) => return format!("allowed by {rule}"),
            (FileCause::Exempt, _) => "file rules do not apply to default".to_owned(),
            (FileCause::Open, _) => {
                format!("{zone} has files=\"open\", and the path is not private")
            }
            (FileCause::Implied, _)
                if question.access != Access::Write && !self.tree.is_strict(question.zone) =>
            {
                "the path is neither private nor secret".to_owned()
            }
            (FileCause::Implied, _) => "no rule is needed for this path".to_owned(),
            (FileCause::SharedPlace, Reason::None) => {
                "the path is in a shared place, where a zone has the files that it creates"
                    .to_owned()
            }
            (FileCause::SharedPlace, _) => match owner {
                Some(owner) => format!("it is in a shared place, and {owner} has created it"),
                None => "it is in a shared place, and its creator is unknown".to_owned(),
            },
            (FileCause::Private, _) => {
                format!(
                    "the path is private to {}, by {rule}",
                    owner.unwrap_or_default()
                )
            }
            (FileCause::OtherOwner, _) => {
                format!("an account may use only what its uid owns there, by {rule}")
            }
            (FileCause::Dsi, _) => "the path is one of DSI's own".to_owned(),
            (FileCause::Secret, _) => "the path is a secret of the machine".to_owned(),
            (FileCause::EngineStorage, _) => {
                "the path is in a container engine's storage".to_owned()
            }
            (FileCause::Ssh, _) => format!("no rule of {zone} names this .ssh directory"),
            (FileCause::Closed, _) => format!("no rule of {zone} names this device or swap file"),
            (FileCause::NotListed, _) => format!("no rule of {zone} lists the path for writing"),
            (FileCause::System, _) => {
                "it is a system path, provided that every user may read the file".to_owned()
            }
            (FileCause::NotReadable, _) if question.is_restricted => {
                format!("not every user may read the file, and no rule of {zone} lists it")
            }
            (FileCause::NotReadable, _) => {
                format!("it is not a system path, and no rule of {zone} lists it")
            }
            (FileCause::Writable, _) => {
                format!(
                    "a confined zone can write the path, and no rule of {zone} lists it under execute"
                )
            }
            (FileCause::NotAProgram, _) => {
                let pins = self.policy.policy().programs(question.zone);
                let unless = pins.map_or("", |_| ", so it needs a pin or a signature");
                format!("no <program> of {zone} has the path{unless}")
            }
        };
        match finding.outcome {
            Outcome::Allowed => format!("allowed: {why}"),
            Outcome::Told if self.tree.is_strict(question.zone) => {
                format!("allowed and logged, because of files=\"strict-audit\": {why}")
            }
            Outcome::Told => format!("allowed and logged, because of files=\"audit\": {why}"),
            Outcome::Denied => format!("denied: {why}"),
        }
    }
}
