// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The hint of each kind of diagnostic, which says how to fix it.

use super::kind::{DiagnosticKind, Id, NAMESPACES};
use crate::language::NAMESPACE;
use crate::text::printable;

impl DiagnosticKind {
    /// How to fix it. Unprintable characters of the document are escaped.
    pub fn help(&self) -> String {
        printable(&self.raw_help()).into_owned()
    }

    fn raw_help(&self) -> String {
        match self {
            Self::TooLarge { .. } => "leave out what repeats, or use port ranges and named zones".into(),
            Self::NotUtf8 { .. } => {
                "save the file as UTF-8, or declare its encoding: <?xml version=\"1.0\" encoding=\"windows-1252\"?>".into()
            }
            Self::Nul { .. } => "save the file as UTF-8; this may be UTF-32, or not a text file".into(),
            Self::Encoding { .. } => "save the file as UTF-8, and write encoding=\"UTF-8\" or leave that out".into(),
            Self::Dtd => "take it out, and write what its entities stand for; no policy needs one".into(),
            Self::TooMany { what, .. } => match *what {
                NAMESPACES => "declare each namespace once, on the outermost element".into(),
                _ => "no policy needs so many; see that the file is one".into(),
            },
            Self::Syntax { .. } => {
                "see that each start tag has its end tag, attribute values are in quotes, and & and < are written \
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
                None if known.is_empty() => "take it out: only text may stand here".into(),
                None => format!("known here: {}", tags(known)),
            },
            Self::UnknownAttribute { nearest, known, .. } => match nearest {
                Some(name) => format!("did you mean {name}?"),
                None if known.is_empty() => "take it out: this element has no attributes".into(),
                None => format!("known here: {}", known.join(", ")),
            },
            Self::MissingElement { name, parent } => format!("add <{name}>...</{name}> to the <{parent}>"),
            Self::MissingAttribute { name, element } => match *name {
                "mode" => "write mode=\"enforcing\", or mode=\"permissive\" to only audit what would be refused".into(),
                name => format!("write <{element} {name}=\"...\">"),
            },
            Self::RepeatedElement { name, parent } => {
                format!("keep one <{name}>; for a second value write a second <{parent}>")
            }
            Self::StrayText { .. } => "take it out, or make it a comment: <!-- ... -->".into(),
            Self::Empty { element } => match element.as_str() {
                "grant" | "deny" => format!("name the permissions, or leave <{element}> out"),
                _ => format!("give <{element}> a value"),
            },
            Self::BadWord { nearest, known, .. } => match nearest {
                Some(word) => format!("did you mean {word}?"),
                None => format!("write one of: {}", known.join(", ")),
            },
            Self::BadId { id, .. } => {
                let (low, high) = id.range();
                let (section, _) = id.section();
                format!("write a number from {low} to {high} or a name declared in <{section}>, where ranges and groups get theirs")
            }
            Self::BadNumber { .. } => "write decimal digits only, the first one not 0".into(),
            Self::OutOfRange { id, .. } => {
                let (low, high) = id.range();
                match id {
                    Id::ScId => format!(
                        "a policy's ScIDs go from {low} to {high}; a peer without a label has the name outside"
                    ),
                    Id::SnId => format!("SnIDs go from {low} to {high}; leave the element out to mean any node"),
                }
            }
            Self::Reserved { .. } => "use ScID 2 for unlabelled programs, or one of your own from 3".into(),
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
                "outside can be the source or target of a <network_permission> only; name a zone".into()
            }
            Self::NodeOutside => "leave the SnID out: peers outside have no node".into(),
            Self::BadName { .. } => {
                "a name starts with a letter or _, goes on with letters, digits, _ . or -, and has at most 64 of them"
                    .into()
            }
            Self::ReservedName { .. } => {
                "default is ScID 2 and outside is a peer without a label; choose another name".into()
            }
            Self::Redeclared { .. } => "take one of the two out or rename it".into(),
            Self::BadAddress {
                instead: Some(instead),
                ..
            } => format!("write {instead}"),
            Self::BadAddress { .. } => {
                "write an address like 192.0.2.7 or 2001:db8::7, or a network like 192.0.2.0/24 or 2001:db8::/32".into()
            }
            Self::HostBits { address, network } => {
                format!("write {network} for the network, or {address} for the one address")
            }
            Self::PlaceInside { .. } => {
                "make source_ScID or target_ScID outside; zones have no addresses: name their nodes".into()
            }
            Self::BadPort { .. } => "write a port from 1 to 65535, or two of them like 8800-8899".into(),
            Self::PortsReversed { first, last } => format!("write {last}-{first}"),
            Self::RangeReversed { first, last } => format!("write {last}-{first}"),
            Self::Overlap { .. } => {
                "each ScID has one name; to give several of them a name more, write a <group>".into()
            }
            Self::SeveralZones { .. } => "name one zone; one of a range is named by its number".into(),
            Self::SeveralNodes { .. } => "name one node".into(),
            Self::GroupCycle { .. } => "take one of these groups out of the other".into(),
            Self::GroupsTooLarge => "take groups out that are not needed, or number what belongs together in a row".into(),
            Self::TooManyEntries { .. } => format!(
                "the kernel takes {} bytes: name fewer zones or nodes, or leave the nodes out where any will do",
                dsi_engine::image::MAX_LEN
            ),
            Self::NoFile { .. } => "includes are read from beside the main document; see that the file is there".into(),
            Self::BadHref { .. } => {
                "write a path like ringbell.xml or parts/ringbell.xml: letters, digits, _ . and -, no .. and no URL".into()
            }
            Self::IncludedTwice { .. } => "keep one; it can be given several zones".into(),
            Self::BadFiles => "apply the main document with the `dsictl` of this release, which packs them".into(),
            Self::WrongPart { alone: true, .. } => "name the document that includes it".into(),
            Self::WrongPart { .. } => format!("write <part xmlns=\"{}\"> with zones and rules; a part includes nothing", NAMESPACE),
            Self::NotGrantable { part: Some(_), .. } => "give each zone to one part".into(),
            Self::NotGrantable { .. } => "give numbers, or names of the main document; default and outside are everybody's".into(),
            Self::NotOwn { .. } => {
                "one end of a part's rule is its own zones, and so is all that it declares; have the main document say it, \
                 or give it more contexts"
                    .into()
            }
            Self::NotDelegated { .. } => "move it to the main document".into(),
            Self::OutOfReach { network: true, .. } => {
                "add it to the reach=\"...\" of the <include>, or have the main document say it".into()
            }
            Self::OutOfReach { .. } => "move the rule to the main document; reach is about network traffic only".into(),
            Self::UnusedContext { .. } | Self::UnusedGroup { .. } => "take it out, or write the rule that is missing".into(),
            Self::Shadowed { .. } => "take the grant out, or narrow the deny: deny beats grant in whatever order".into(),
            Self::Ended { .. } => "take it out, or give it a later `until`".into(),
            Self::Repeated => "take it out".into(),
            Self::Unhosted { .. } => "correct the node, or add a <hosting> rule for it".into(),
            Self::Across { .. } => "if it is meant, nothing has to be done; if not, name the zones one operator at a time".into(),
            Self::Unanswered { part, .. } => format!("have {part} grant the same, or the main document; or take it out"),
            Self::BadTime { .. } => {
                "write it in whole seconds, like 2027-01-01T00:00:00Z or 2027-01-01T01:00:00+01:00; `date -u +%FT%TZ` says what time it is".into()
            }
            Self::ConditionNotAllowed { element, .. } => format!(
                "take it out: only rules of permissions have conditions, and a <{element}> says what is, always"
            ),
            Self::BadInstance {
                instead: Some(instead),
                ..
            } => format!("write {instead}"),
            Self::BadInstance { what, .. } => match *what {
                "unit" => "write one like shop.service, shop@north.service, or shop@*.service for all instances".into(),
                "cgroup" => "write one like /system.slice/shop.service; those below it are meant, too".into(),
                _ => "write what `id -u NAME` says: a name can be another number on each node".into(),
            },
            Self::OfInit { .. } => {
                "name the unit that is meant: systemd would be in the zone when it executes itself anew".into()
            }
            Self::UnitAndCgroup => {
                "keep one; a unit within a slice is a cgroup, as /shops.slice/shop.service".into()
            }
            Self::GrantAndDeny { empty, .. } => {
                if *empty {
                    "a rule without <grant> and <deny> means 'no permission at all'; take it or the grant out".into()
                } else {
                    "take the permission out of the <grant> or out of the <deny>".into()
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
            Self::BadZone { .. } => "choose a ScID from 3".into(),
            Self::EmptyWorkload => "say which processes it selects: <workload unit=\"shop.service\"/>".into(),
            Self::BadPath { socket: true, .. } => {
                "write /run/shop/socket, /run/shop/* for all below a directory, or @name for an abstract socket; at most 108 \
                 bytes, without spaces, commas, . or .."
                    .into()
            }
            Self::BadPath { .. } => "write one like /usr/sbin/nginx: at most 512 bytes, without *, . or ..".into(),
            Self::UnixOutside => "AF_UNIX sockets are local; write a separate rule for the peers outside".into(),
            Self::WorkloadTie => "remove one of the two, or tell them apart by user or path".into(),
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
            Self::StrayPart { .. } => "take it out".into(),
            Self::RepeatedPart { .. } => "keep one; a range is written 8800-8899".into(),
            Self::Ambiguous { word, classes } => {
                let words: Vec<String> = classes.iter().map(|class| format!("{class}:{word}")).collect();
                format!("write {}", words.join(" or "))
            }
            Self::IdlePort { outside: true } => {
                "rules name the port of the target; leave the other one out".into()
            }
            Self::IdlePort { .. } => {
                "leave it out; a socket of such a port is of the ScID that a <socket_label> gives it".into()
            }
            Self::WrongEnds { multicast: true } => {
                "for what a zone sends to groups the object is outside, for what it receives the subject".into()
            }
            Self::WrongEnds { .. } => "packets between machines outside are none of DSI's business".into(),
            Self::NodeOfObject => "name the node of the subject: SUBJECT@NODE".into(),
        }
    }
}

fn tags(names: &[&str]) -> String {
    let tags: Vec<String> = names.iter().map(|name| format!("<{name}>")).collect();
    tags.join(", ")
}
