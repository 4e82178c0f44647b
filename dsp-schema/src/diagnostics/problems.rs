// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The problems that several places report. Any other is defined where it is found.

use super::report::Problem;
use super::suggest::{nearest, shown};
use crate::language::{MAX_GROUPED, MAX_SOURCE_LEN, NAMESPACE};
use dsi_engine::{ScId, SnId};

/// Number space of an identifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Id {
    /// The ID of a security context, that is, of a zone.
    ScId,
    /// The ID of a node.
    SnId,
}

impl Id {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::ScId => "ScID",
            Self::SnId => "SnID",
        }
    }

    pub(crate) const fn range(self) -> (u32, u32) {
        match self {
            Self::ScId => (2, u32::MAX - 1),
            Self::SnId => (1, SnId::MAX),
        }
    }

    pub(crate) const fn section(self) -> (&'static str, &'static str) {
        match self {
            Self::ScId => ("contexts", "context"),
            Self::SnId => ("nodes", "node"),
        }
    }
}

impl Problem {
    pub(crate) fn too_large() -> Self {
        let message = format!(
            "the document is too large: the limit is {MAX_SOURCE_LEN} bytes, with all included files"
        );
        let help = "remove repeated rules, or use port ranges and named zones";
        Self::new("too-large", message, help)
    }

    pub(crate) fn too_many(what: &str, most: usize) -> Self {
        let message = format!("the document has more than {most} {what}");
        let help = "no policy needs that many; check that this file is a policy";
        Self::new("too-many", message, help)
    }

    pub(crate) fn syntax(message: &str) -> Self {
        let message = format!("not well-formed XML: {message}");
        let help = "check that each start tag has an end tag, attribute values are quoted, and & and < are written \
                    as &amp; and &lt;";
        Self::new("syntax", message, help)
    }

    pub(crate) fn unsupported_encoding(found: &str) -> Self {
        let message = format!("the document declares the encoding {found}, which is not supported");
        let help = "save the file as UTF-8, and write encoding=\"UTF-8\" or omit the encoding";
        Self::new("encoding", message, help)
    }

    pub(crate) fn bad_files() -> Self {
        let message = "the policy's files do not match the document's includes";
        let help = "apply the main document with this release's `dsictl`, which packs the files";
        Self::new("bad-files", message, help)
    }

    pub(crate) fn groups_too_large() -> Self {
        let message = format!("the groups contain more than {MAX_GROUPED} ranges");
        let help = "remove unused groups, or give related members consecutive numbers";
        Self::new("groups-too-large", message, help)
    }

    pub(crate) fn reserved_scid(found: u64) -> Self {
        let owner = if found == 0 {
            "the kernel"
        } else {
            "management"
        };
        let message =
            format!("ScID {found} is reserved for {owner} and cannot be used in a policy");
        let help = "use ScID 2 for unlabelled programs, or assign a ScID of 3 or higher";
        Self::new("reserved-ScID", message, help)
    }

    pub(crate) fn outside_not_allowed(element: &str) -> Self {
        let message = format!("<{element}> cannot be outside");
        let help =
            "outside can only be the source or target of a <network_permission>; name a zone";
        Self::new("outside-not-allowed", message, help)
    }

    pub(crate) fn bad_id(id: Id, found: &str) -> Self {
        let (low, high) = id.range();
        let (section, _) = id.section();
        let message = format!("{found} is neither a {} nor a name", id.name());
        let help = format!(
            "write a number from {low} to {high}, or a name declared in <{section}>; ranges and groups are named \
             there too"
        );
        Self::new("bad-id", message, help)
    }

    pub(crate) fn empty_element(element: &str) -> Self {
        let message = format!("<{element}> is empty");
        let help = match element {
            "grant" | "deny" => format!("list the permissions, or omit <{element}>"),
            _ => format!("give <{element}> a value"),
        };
        Self::new("empty", message, help)
    }

    pub(crate) fn range_reversed(first: u32, last: u32) -> Self {
        let message = format!("the range {first}-{last} is empty");
        let help = format!("write {last}-{first}");
        Self::new("range-reversed", message, help)
    }

    pub(crate) fn not_grantable(found: u32) -> Self {
        let message = format!("ScID {found} cannot be delegated to a part");
        let help = "use numbers, or names that the main document declares; default and outside are shared by all parts";
        Self::new("not-grantable", message, help)
    }

    pub(crate) fn not_own(found: u32, part: &str) -> Self {
        let message = format!("{} is not delegated to {part}", zone_in_words(found));
        let help = "a part can declare only its own zones, and one end of each of its rules must be its own; move \
                    this to the main document, or delegate more contexts to the part";
        Self::new("not-own", message, help)
    }

    pub(crate) fn undeclared(found: u32) -> Self {
        let message = format!("ScID {found} is not declared");
        let help = format!(
            "declare it: <context ScID=\"{found}\" name=\"...\"/> in <contexts>, or correct the number"
        );
        Self::new("undeclared-ScID", message, help)
    }

    pub(crate) fn no_zone() -> Self {
        let message = "at least one end must be a zone";
        let help = "DSI does not check packets between machines outside the cluster";
        Self::new("wrong-ends", message, help)
    }

    pub(crate) fn node_outside() -> Self {
        let message = "a peer outside the cluster cannot have a node";
        let help = "omit the SnID: peers outside have no node";
        Self::new("node-outside", message, help)
    }

    pub(crate) fn unknown_element(
        found: &str,
        parent: &str,
        nearest: Option<&str>,
        known: &[&str],
    ) -> Self {
        let message = format!("unknown element <{found}> in <{parent}>");
        let help = match nearest {
            _ if found == "accounts" && parent != "DSP" => {
                "move it: <accounts> is a child of <DSP>".into()
            }
            _ if parent == "rules" && ["zone", "allow", "deny"].contains(&found) => {
                format!("move it out of <rules>: <{found}> is a child of <DSP> or <part>")
            }
            Some(name) => format!("did you mean <{name}>?"),
            None if known.is_empty() => "remove it: only text is allowed here".into(),
            None => format!("expected one of: <{}>", known.join(">, <")),
        };
        Self::new("unknown-element", message, help)
    }

    pub(crate) fn overlap(found: u32, name: &str) -> Self {
        let message = format!("ScID {found} is already declared as {name}");
        let help = "each ScID has one name; use a <group> to give several ScIDs an additional name";
        Self::new("overlapping-ScIDs", message, help)
    }

    pub(crate) fn missing_part(what: &str) -> Self {
        let message = format!("the {what} is missing");
        let help = "a question is SUBJECT PERMISSION OBJECT, as in: phonemania@munster network:send ringbell";
        Self::new("missing-part", message, help)
    }

    pub(crate) fn stray_part(found: &str) -> Self {
        let message = format!("unexpected {found}");
        Self::new("stray-part", message, "remove it")
    }

    pub(crate) fn repeated_part(what: &str) -> Self {
        let message = format!("{what} is given twice");
        let help = "keep one; a range is written 8800-8899";
        Self::new("repeated-part", message, help)
    }

    pub(crate) fn shadowed(permissions: &[&str]) -> Self {
        let message = format!(
            "the grant of {} has no effect: a deny overrides it",
            permissions.join(", ")
        );
        let help =
            "remove the grant or narrow the deny: a deny overrides a grant regardless of order";
        Self::new("shadowed-grant", message, help)
    }

    pub(crate) fn repeated_rule() -> Self {
        let message = "the rule is redundant: an earlier rule covers it";
        Self::new("repeated-rule", message, "remove it")
    }

    pub(crate) fn delegated_twice(found: &str) -> Self {
        let message = format!("processes of {found} are delegated to two parts");
        let help =
            "delegate each unit, cgroup and user to one part, and none inside another part's";
        Self::new("delegated-twice", message, help)
    }

    pub(crate) fn not_delegated(what: &str) -> Self {
        let message = format!("{what} is allowed only in the main document");
        let help = "move it to the main document";
        Self::new("not-delegated", message, help)
    }

    pub(crate) fn bad_word(what: &str, found: &str, known: &[&str]) -> Self {
        let message = format!("{} is not a valid {what}", shown(found));
        let help = match nearest(found, known.iter().copied()) {
            Some(word) => format!("did you mean {word}?"),
            None => format!("write one of: {}", known.join(", ")),
        };
        Self::new("bad-word", message, help)
    }
}

/// A zone as messages name it.
pub(crate) fn zone_in_words(scid: u32) -> String {
    match ScId(scid) {
        ScId::OUTSIDE => "outside".to_owned(),
        ScId::DEFAULT => "default".to_owned(),
        _ => format!("ScID {scid}"),
    }
}

/// The fix for an element in the wrong namespace.
pub(crate) fn namespace_help() -> String {
    format!(
        "write <DSP xmlns=\"{NAMESPACE}\" mode=\"enforcing\"> and leave elements without a prefix"
    )
}
