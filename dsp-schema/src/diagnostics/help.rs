// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The hint of each kind of diagnostic, which says how to fix it.

use super::kind::{DiagnosticKind, Id, NAMESPACES};
use crate::language::NAMESPACE;
use crate::text::escape_unprintable;

impl DiagnosticKind {
    /// How to fix the problem. Unprintable characters of the document are escaped.
    pub fn help(&self) -> String {
        escape_unprintable(&self.raw_help()).into_owned()
    }

    fn raw_help(&self) -> String {
        match self {
            Self::TooLarge { .. } => "remove repeated rules, or use port ranges and named zones".into(),
            Self::NotUtf8 { .. } => {
                "save the file as UTF-8, or declare its encoding: <?xml version=\"1.0\" encoding=\"windows-1252\"?>".into()
            }
            Self::Nul { .. } => "save the file as UTF-8; this may be UTF-32, or not a text file".into(),
            Self::Encoding { .. } => "save the file as UTF-8, and write encoding=\"UTF-8\" or omit the encoding".into(),
            Self::Dtd => "remove it and replace its entities with their values; a policy needs no DTD".into(),
            Self::TooMany { what, .. } => match *what {
                NAMESPACES => "declare each namespace once, on the root element".into(),
                _ => "no policy needs that many; check that this file is a policy".into(),
            },
            Self::Syntax { .. } => {
                "check that each start tag has an end tag, attribute values are quoted, and & and < are written as \
                 &amp; and &lt;"
                    .into()
            }
            Self::WrongRoot { .. } | Self::WrongNamespace { .. } => {
                format!("write <DSP xmlns=\"{}\" mode=\"enforcing\"> and leave elements without a prefix", NAMESPACE)
            }
            Self::UnknownElement { found, parent, .. } if parent == "rules" && ["zone", "allow", "deny"].contains(&found.as_str()) => {
                format!("move it out of <rules>: <{found}> is a child of <DSP> or <part>")
            }
            Self::UnknownElement { nearest, known, .. } => match nearest {
                Some(name) => format!("did you mean <{name}>?"),
                None if known.is_empty() => "remove it: only text is allowed here".into(),
                None => format!("expected one of: {}", tags(known)),
            },
            Self::UnknownAttribute { nearest, known, .. } => match nearest {
                Some(name) => format!("did you mean {name}?"),
                None if known.is_empty() => "remove it: this element has no attributes".into(),
                None => format!("expected one of: {}", known.join(", ")),
            },
            Self::MissingElement { name, parent } => format!("add <{name}>...</{name}> to the <{parent}>"),
            Self::MissingAttribute { name, element } => match *name {
                "mode" => "write mode=\"enforcing\", or mode=\"permissive\" to log denials without enforcing them".into(),
                name => format!("write <{element} {name}=\"...\">"),
            },
            Self::RepeatedElement { name, parent } => {
                format!("keep one <{name}>; for a second value write a second <{parent}>")
            }
            Self::StrayText { .. } => "remove it, or make it a comment: <!-- ... -->".into(),
            Self::Empty { element } => match element.as_str() {
                "grant" | "deny" => format!("list the permissions, or omit <{element}>"),
                _ => format!("give <{element}> a value"),
            },
            Self::BadWord { nearest, known, .. } => match nearest {
                Some(word) => format!("did you mean {word}?"),
                None => format!("write one of: {}", known.join(", ")),
            },
            Self::BadId { id, .. } => {
                let (low, high) = id.range();
                let (section, _) = id.section();
                format!("write a number from {low} to {high}, or a name declared in <{section}>; ranges and groups are \
                     named there too")
            }
            Self::BadNumber { .. } => "write only decimal digits, without leading zeros".into(),
            Self::OutOfRange { id, .. } => {
                let (low, high) = id.range();
                match id {
                    Id::ScId => format!(
                        "a policy's ScIDs range from {low} to {high}; write outside for a peer without a label"
                    ),
                    Id::SnId => format!("SnIDs range from {low} to {high}; omit the element to match any node"),
                }
            }
            Self::Reserved { .. } => "use ScID 2 for unlabelled programs, or assign a ScID of 3 or higher".into(),
            Self::Undeclared { found } => {
                format!("declare it: <context ScID=\"{found}\" name=\"...\"/> in <contexts>, or correct the number")
            }
            Self::UnknownName { id, found, nearest } => match nearest {
                Some(name) => format!("did you mean {name}?"),
                None => {
                    let (section, element) = id.section();
                    format!("declare it: <{element} {}=\"...\" name=\"{found}\"/> in <{section}>", id.name())
                }
            },
            Self::OutsideNotAllowed { .. } => {
                "outside can only be the source or target of a <network_permission>; name a zone".into()
            }
            Self::NodeOutside => "omit the SnID: peers outside have no node".into(),
            Self::BadName { .. } => {
                "a name starts with a letter or _, continues with letters, digits, _ . or -, and has at most 64 \
                 characters"
                    .into()
            }
            Self::ReservedName { .. } => {
                "default is ScID 2 and outside is a peer without a label; choose another name".into()
            }
            Self::Redeclared { what: "program", .. } => "remove one of the two; a pin covers every file with that content".into(),
            Self::Redeclared { .. } => "remove or rename one of the two".into(),
            Self::BadAddress {
                instead: Some(instead),
                ..
            } => format!("write {instead}"),
            Self::BadAddress { .. } => {
                "write an address like 192.0.2.7 or 2001:db8::7, or a network like 192.0.2.0/24 or 2001:db8::/32".into()
            }
            Self::HostBits { address, network } => {
                format!("write {network} for the network, or {address} for the single address")
            }
            Self::PlaceInside { .. } => {
                "set source_ScID or target_ScID to outside; zones have no addresses, so name their nodes instead".into()
            }
            Self::BadPort { .. } => "write a port from 1 to 65535, or a range like 8800-8899".into(),
            Self::PortsReversed { first, last } => format!("write {last}-{first}"),
            Self::RangeReversed { first, last } => format!("write {last}-{first}"),
            Self::Overlap { .. } => {
                "each ScID has one name; use a <group> to give several ScIDs an additional name".into()
            }
            Self::SeveralZones { .. } => "name one zone; use its number if it is part of a range".into(),
            Self::SeveralNodes { .. } => "name one node".into(),
            Self::GroupCycle { .. } => "remove one of these groups from the other".into(),
            Self::GroupsTooLarge => "remove unused groups, or give related members consecutive numbers".into(),
            Self::TooManyEntries { .. } => format!(
                "the kernel accepts at most {} bytes; name fewer zones or nodes, or omit the nodes where any node is \
                 acceptable",
                dsi_engine::image::MAX_LEN
            ),
            Self::NoFile { .. } => "includes are relative to the main document's directory; check that the file exists".into(),
            Self::BadHref { .. } => {
                "write a path like ringbell.xml or parts/ringbell.xml: letters, digits, _ . and -, no .. and no URL".into()
            }
            Self::IncludedTwice { .. } => "keep one <include>; it can delegate several zones".into(),
            Self::BadFiles => "apply the main document with this release's `dsictl`, which packs the files".into(),
            Self::WrongPart { alone: true, .. } => "use the main document that includes it".into(),
            Self::WrongPart { .. } => format!("write <part xmlns=\"{}\"> with zones and rules; a part cannot include \
                 other files", NAMESPACE),
            Self::NotGrantable { part: Some(_), .. } => "delegate each zone to only one part".into(),
            Self::NotGrantable { .. } => "use numbers, or names that the main document declares; default and outside \
                 are shared by all parts".into(),
            Self::NotOwn { .. } => {
                "a part can declare only its own zones, and one end of each of its rules must be its own; move this to \
                 the main document, or delegate more contexts to the part"
                    .into()
            }
            Self::NotDelegated { .. } => "move it to the main document".into(),
            Self::OutOfReach { network: true, .. } => {
                "add it to reach=\"...\" in the <include>, or move the rule to the main document".into()
            }
            Self::OutOfReach { .. } => "move the rule to the main document; reach applies only to network traffic".into(),
            Self::UnusedContext { .. } | Self::UnusedGroup { .. } => "remove it, or add the missing rule".into(),
            Self::Shadowed { .. } => "remove the grant or narrow the deny: a deny overrides a grant regardless of order".into(),
            Self::Ended { .. } => "remove it, or set a later `until`".into(),
            Self::Repeated => "remove it".into(),
            Self::Unhosted { .. } => "correct the node, or add a <hosting> rule for it".into(),
            Self::Across { .. } => "ignore this if it is intended; otherwise write a separate rule for each operator's \
                 zones".into(),
            Self::Unanswered { part, .. } => format!("add the same grant to {part} or to the main document, or remove \
                 it"),
            Self::BadTime { .. } => {
                "use whole seconds, like 2027-01-01T00:00:00Z or 2027-01-01T01:00:00+01:00; `date -u +%FT%TZ` prints \
                 the current time".into()
            }
            Self::ConditionNotAllowed { element, .. } => format!(
                "remove it: only permission rules have conditions, and a <{element}> always applies"
            ),
            Self::BadInstance {
                instead: Some(instead),
                ..
            } => format!("write {instead}"),
            Self::BadInstance { what, .. } => match *what {
                "unit" => "write a unit like shop.service, shop@north.service, or shop@*.service for all instances".into(),
                "cgroup" => "write a path like /system.slice/shop.service; it also matches the cgroups below it".into(),
                _ => "use the number that `id -u NAME` prints: a user name can have a different ID on each node".into(),
            },
            Self::OfInit { .. } => {
                "name the service's own unit: otherwise systemd would enter the zone when it re-executes itself".into()
            }
            Self::UnitAndCgroup => {
                "keep one; select a unit within a slice by its cgroup, like /shops.slice/shop.service".into()
            }
            Self::GrantAndDeny { empty, .. } => {
                if *empty {
                    "a rule without <grant> and <deny> denies every permission; remove that rule or the grant".into()
                } else {
                    "remove the permission from the <grant> or from the <deny>".into()
                }
            }
            Self::TwoTransitions { .. } | Self::TwoLabels { .. } => "keep one of the two rules".into(),
            Self::NotInEncoding { .. } => "save the file as UTF-8, and write encoding=\"UTF-8\"".into(),
            Self::LooksLikeUtf8 { .. } => "write encoding=\"UTF-8\", or save the file in the encoding that it declares".into(),
            Self::NoBreakSpace => "replace it with a space; it usually comes from text copied out of a web page".into(),
            Self::NoTimeZone { found } => format!("write {found}Z for UTC, or add an offset like +01:00"),
            Self::BadNetmask { mask } => match mask.to_bits().leading_zeros() {
                bits if bits == mask.to_bits().count_zeros() => format!("if it is a wildcard mask, write /{bits}"),
                _ => "write a prefix length like /24, or a netmask like /255.255.255.0".into(),
            },
            Self::LoneNetmask { found } => format!("join it to its address with a slash: ADDRESS/{found}"),
            Self::EmptyList { attribute } => format!("list at least one item in {attribute}"),
            Self::BadZone { range: true } => "write a <zone> for each ScID, or declare the range with a <context>".into(),
            Self::BadZone { .. } => "choose a ScID of 3 or higher".into(),
            Self::Container(error) => error.help(),
            Self::EmptyWorkload => "specify which processes it selects: <workload unit=\"shop.service\"/>".into(),
            Self::BadPath { socket: true, .. } => {
                "write /run/shop/socket, /run/shop/* for everything below a directory, or @name for an abstract \
                 socket; at most 108 bytes, without spaces, commas, . or .."
                    .into()
            }
            Self::BadPath { .. } => "write a path like /usr/sbin/nginx: at most 512 bytes, without *, . or ..".into(),
            Self::BadDigest { .. } => "`dsictl program pin FILE` prints the element for a program".into(),
            Self::UnixOutside => "AF_UNIX sockets are local; write a separate rule for the peers outside".into(),
            Self::EncryptionNotAllowed { outside: true } => "the tunnel connects only nodes; write a separate rule for the peers outside".into(),
            Self::EncryptionNotAllowed { .. } => "move the attribute to the rule that allows the traffic, or to <DSP>".into(),
            Self::WorkloadTie => "remove one of the two, or distinguish them by user or path".into(),
            Self::AllowAndDeny => "remove one of the two, or narrow the <deny> to make it an exception".into(),
            Self::TooManyPorts { .. } => {
                "merge ports into ranges like 8000-8099; the ranges of all rules of the pair count together".into()
            }
            Self::WorkloadNotDelegated { .. } => {
                "a part selects by a unit, cgroup or user that its <include> lists in units, cgroups or users, and that no \
                 other file claims; add it there, or move the <zone> to the main document"
                    .into()
            }
            Self::DelegatedTwice { .. } => "delegate each unit, cgroup and user to one part, and none inside another part's".into(),
            Self::MissingPart { .. } => {
                "a question is SUBJECT PERMISSION OBJECT, as in: phonemania@munster network:send ringbell".into()
            }
            Self::StrayPart { .. } => "remove it".into(),
            Self::RepeatedPart { .. } => "keep one; a range is written 8800-8899".into(),
            Self::Ambiguous { word, classes } => {
                let words: Vec<String> = classes.iter().map(|class| format!("{class}:{word}")).collect();
                format!("write {}", words.join(" or "))
            }
            Self::IdlePort { outside: true } => {
                "rules match the target's port; omit the source port".into()
            }
            Self::IdlePort { .. } => {
                "omit the port; a socket on a labelled port has the ScID that its <socket_label> assigns".into()
            }
            Self::WrongEnds { multicast: true } => {
                "make outside the object for multicast that a zone sends, or the subject for multicast that it receives".into()
            }
            Self::WrongEnds { .. } => "DSI does not check packets between machines outside the cluster".into(),
            Self::NodeOfObject => "name the node of the subject: SUBJECT@NODE".into(),
        }
    }
}

fn tags(names: &[&str]) -> String {
    let tags: Vec<String> = names.iter().map(|name| format!("<{name}>")).collect();
    tags.join(", ")
}
