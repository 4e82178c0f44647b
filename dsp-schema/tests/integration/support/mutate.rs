// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Mutates valid documents into what careless authors or attackers would write: repeated, moved and missing elements,
//! misspelt names, numbers at their bounds, white space, entities, encodings, namespaces, and plain damage. The same
//! seed gives the same document.

use fastrand::Rng;
use roxmltree::{Document, Node};
use std::ops::Range;

/// A document, and what was done to it.
pub struct Mutant {
    pub what: String,
    pub bytes: Vec<u8>,
}

/// Values at and beyond the bounds of every type, and of other types than the one that is expected.
const VALUES: &[&str] = &[
    "0",
    "1",
    "2",
    "3",
    "10",
    "65534",
    "65535",
    "65536",
    "4294967293",
    "4294967294",
    "4294967295",
    "4294967296",
    "18446744073709551616",
    "00",
    "007",
    "+5",
    "-1",
    "-0",
    "1e3",
    "0x10",
    "3.0",
    "1,000",
    "2-3",
    "3-2",
    "2-2",
    "1-65535",
    "0-3",
    "2-4294967295",
    "2--3",
    "2-",
    "-3",
    "2 - 3",
    "default",
    "outside",
    "kernel",
    "phonemania",
    "nobody",
    "Default",
    "grant",
    "a",
    "_",
    "9a",
    "a b",
    "a:b",
    "a/b",
    "..",
    "../a.xml",
    "a.xml",
    "a//b",
    "send",
    "send receive",
    "send,receive",
    "send send",
    "receive connect multicast",
    "bpf",
    "signal",
    "create",
    "udp",
    "tcp",
    "sctp",
    "TCP",
    "enforcing",
    "permissive",
    "deny",
    "allow",
    "drop",
    "every-packet",
    "192.0.2.7",
    "192.0.2.0/24",
    "192.0.2.7/24",
    "192.0.2.0/33",
    "256.0.0.1",
    "192.0.2",
    "2001:db8::/32",
    "2001:db8::1",
    "::",
    "::ffff:192.0.2.7",
    "fe80::1%eth0",
    "1:2:3:4:5:6:7:8:9",
    "",
    " ",
    "\u{a0}2",
    "\u{661}",
    "\u{ff12}",
    "true",
    "NaN",
];

/// XML white space, literal and as references, and characters that only look like it.
const SPACES: &[&str] = &[
    " ", "  ", "\t", "\n", "\r\n", "\r", "&#32;", "&#9;", "&#10;", "&#13;", "\u{a0}", "\u{2003}",
    "\u{85}", "\u{200b}", "\u{feff}",
];

/// XML fragments to insert between elements, some valid and some invalid.
const BETWEEN: &[&str] = &[
    "<!-- said -->",
    "<!---->",
    "<!-- a -- b -->",
    "<?editor fold?>",
    "<?xml version=\"1.0\"?>",
    "text",
    "0",
    "&#32;",
    "<![CDATA[ ]]>",
    "<![CDATA[text]]>",
    "]]>",
    "&amp;",
    "&unknown;",
    "&",
    "<",
    ">",
    "<x/>",
    "<rule/>",
    "<x:y/>",
    "<rules/>",
    "<group name=\"g\">default</group>",
    "<contexts/>",
    "\u{a0}",
    "\u{fffe}",
    "\u{1}",
];

const ATTRIBUTES: &[&str] = &[
    "id=\"x\"",
    "id=\"x y\"",
    "comment=\"\"",
    "comment=\"&lt;a&gt; &quot;b&quot;\"",
    "comment=\"<\"",
    "comment='it'",
    "name=\"n\"",
    "name=\"default\"",
    "ScID=\"7\"",
    "SnID=\"7\"",
    "xml:lang=\"en\"",
    "xml:space=\"preserve\"",
    "xml:id=\"x\"",
    "xml:base=\"/\"",
    "xmlns:x=\"urn:x\"",
    "xmlns:x=\"urn:x\" x:y=\"z\"",
    "x:y=\"z\"",
    "xmlns=\"\"",
    "xmlns=\"urn:dsi:dsp:1\"",
    "xmlns=\"urn:dsi:dsp:2\"",
    "xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" xsi:nil=\"true\"",
    "xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" xsi:nil=\"false\"",
    "xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" xsi:type=\"name\"",
    "xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" xsi:type=\"transition\"",
    "xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" xsi:schemaLocation=\"urn:dsi:dsp:1 none.xsd\"",
    "xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" xsi:other=\"1\"",
    "mode=\"enforcing\"",
    "MODE=\"enforcing\"",
    "stray",
    "stray=1",
    "href=\"a.xml\"",
    "contexts=\"10\"",
    "reach=\"outside\"",
];

const DECLARATIONS: &[&str] = &[
    "",
    "<?xml version=\"1.0\"?>",
    "<?xml version='1.0' encoding='utf-8'?>",
    "<?xml version=\"1.1\"?>",
    "<?xml version=\"2.0\"?>",
    "<?xml version=\"1.0\" encoding=\"ISO-8859-1\"?>",
    "<?xml version=\"1.0\" encoding=\"US-ASCII\"?>",
    "<?xml version=\"1.0\" encoding=\"UTF-16\"?>",
    "<?xml version=\"1.0\" encoding=\"none\"?>",
    "<?xml encoding=\"UTF-8\"?>",
    "<?xml version=\"1.0\" standalone=\"yes\"?>",
    "<?xml version=\"1.0\" standalone=\"maybe\"?>",
    "<?xml version=\"1.0\" encoding=\"UTF-8\" standalone=\"no\" ?>",
    "<?xml version=\"1.0\" standalone=\"no\" encoding=\"UTF-8\"?>",
    "<?xml?>",
    "<?XML version=\"1.0\"?>",
    " <?xml version=\"1.0\"?>",
    "\n",
    "<?xml\tversion=\"1.0\"\nencoding=\"UTF-8\"?>",
    "<?xml version=\"1.0\"?><?xml version=\"1.0\"?>",
    "\u{feff}",
    "\u{feff}<?xml version=\"1.0\"?>",
    "\u{feff}\u{feff}",
    "<!-- first --><?xml version=\"1.0\"?>",
    "<!DOCTYPE DSP>",
    "<!DOCTYPE DSP [<!ENTITY two \"2\">]>",
    "<!DOCTYPE DSP SYSTEM \"dsp.dtd\">",
    "<!doctype DSP>",
    "text",
    "<DSP/>",
];

/// The locations of the constructs in a valid document.
struct Parts {
    elements: Vec<Range<usize>>,
    names: Vec<String>,
    /// The range of each attribute, of its name and of its value.
    attributes: Vec<(Range<usize>, Range<usize>, Range<usize>)>,
    texts: Vec<Range<usize>>,
}

impl Parts {
    /// Finds the constructs; `None` if the text is no longer XML.
    fn of(text: &str) -> Option<Self> {
        let document = Document::parse(text).ok()?;
        let elements: Vec<Node<'_, '_>> = document.descendants().filter(Node::is_element).collect();
        let attributes = elements.iter().flat_map(Node::attributes);
        let texts = document.descendants().filter(Node::is_text);
        Some(Self {
            names: elements
                .iter()
                .map(|e| e.tag_name().name().to_owned())
                .collect(),
            attributes: attributes
                .map(|a| (a.range(), a.range_qname(), a.range_value()))
                .collect(),
            texts: texts
                .filter(|node| !node.text().unwrap_or("").trim().is_empty())
                .map(|node| node.range())
                .collect(),
            elements: elements.iter().map(Node::range).collect(),
        })
    }
}

/// The mutant for the seed `number`.
pub fn mutant(sound: &[String], number: u64) -> Mutant {
    let mut random = Rng::with_seed(number);
    let mut text = sound[random.usize(..sound.len())].clone();
    let mut what = format!("mutant {number}:");
    // Most mutants have a single mutation.
    for _ in 0..[1, 1, 1, 2, 3][random.usize(..5)] {
        let Some(parts) = Parts::of(&text) else { break };
        let (changed, how) = change(&text, &parts, &mut random);
        what += &format!(" {how};");
        text = changed;
    }
    let bytes = match random.u32(..40) {
        0 => damaged(&text, &mut random, &mut what),
        1 => encoded(&text, &mut random, &mut what),
        _ => text.into_bytes(),
    };
    Mutant { what, bytes }
}

fn replaced(text: &str, place: Range<usize>, by: &str) -> String {
    format!("{}{by}{}", &text[..place.start], &text[place.end..])
}

fn any<'l, T>(list: &'l [T], random: &mut Rng) -> &'l T {
    &list[random.usize(..list.len())]
}

/// Applies one mutation, and returns the new text with a description of it.
fn change(text: &str, parts: &Parts, random: &mut Rng) -> (String, String) {
    let element = any(&parts.elements, random).clone();
    let other = any(&parts.elements, random).clone();
    let source = &text[element.clone()];
    let tag = source[1..]
        .find(|c: char| c.is_whitespace() || c == '>' || c == '/')
        .map_or(1, |at| at + 1);
    let name = source[1..tag].to_owned();
    let about = |how: &str| format!("{how} <{name}>");
    match random.u32(..24) {
        0 => (
            replaced(text, element.end..element.end, source),
            about("doubled"),
        ),
        1 => (replaced(text, element, ""), about("took out")),
        2 => {
            let at = [other.start, other.end][random.usize(..2)];
            let without = |place: usize| {
                if place >= element.end {
                    place - element.len()
                } else {
                    place
                }
            };
            let rest = replaced(text, element.clone(), "");
            // An element cannot move into itself.
            let at = if element.contains(&at) {
                element.start
            } else {
                without(at)
            };
            (replaced(&rest, at..at, source), about("moved"))
        }
        3 if !element.contains(&other.start) && !other.contains(&element.start) => {
            let (first, second) = if element.start < other.start {
                (element, other)
            } else {
                (other, element)
            };
            let swapped = replaced(text, second.clone(), &text[first.clone()]);
            (replaced(&swapped, first, &text[second]), about("swapped"))
        }
        4 | 5 => {
            let new = match random.bool() {
                true => misspelt(&name, random),
                false => any(&parts.names, random).clone(),
            };
            let end = source.rfind("</").filter(|_| !source.ends_with("/>"));
            let renamed = match end {
                Some(end) => format!("<{new}{}</{new}>", &source[tag..end]),
                None => format!("<{new}{}", &source[tag..]),
            };
            (
                replaced(text, element, &renamed),
                format!("renamed <{name}> to <{new}>"),
            )
        }
        6 if !parts.attributes.is_empty() => {
            let (whole, ..) = any(&parts.attributes, random).clone();
            (
                replaced(text, whole.clone(), ""),
                format!("took out {}", &text[whole]),
            )
        }
        7 | 8 if !parts.attributes.is_empty() => {
            let (_, name, _) = any(&parts.attributes, random).clone();
            let new = match random.bool() {
                true => misspelt(&text[name.clone()], random),
                false => text[any(&parts.attributes, random).1.clone()].to_owned(),
            };
            let what = format!("renamed {} to {new}", &text[name.clone()]);
            (replaced(text, name, &new), what)
        }
        9 | 10 => {
            let attribute = any(ATTRIBUTES, random);
            let at = element.start + tag;
            (
                replaced(text, at..at, &format!(" {attribute}")),
                format!("{attribute} on <{name}>"),
            )
        }
        11..=15 => {
            let place = value(parts, random);
            let old = &text[place.clone()];
            let new = match random.u32(..6) {
                0 => text[value(parts, random)].to_owned(),
                1 => beside(old, random),
                2 => misspelt(old, random),
                _ => (*any(VALUES, random)).to_owned(),
            };
            (
                replaced(text, place.clone(), &new),
                format!("{new:?} for {old:?}"),
            )
        }
        16 | 17 => {
            let place = value(parts, random);
            let space = any(SPACES, random);
            let at = match random.u32(..3) {
                0 => place.start,
                1 => place.end,
                _ => boundary(text, random.usize(place.start..=place.end)),
            };
            (
                replaced(text, at..at, space),
                format!("{space:?} in {:?}", &text[place]),
            )
        }
        18 => {
            // Spells one character of a value another way, for example as a character reference.
            let place = value(parts, random);
            let Some(c) = text[place.clone()].chars().next() else {
                return (text.to_owned(), "nothing".to_owned());
            };
            let spelt = match random.u32(..5) {
                0 => format!("&#{};", u32::from(c)),
                1 => format!("&#x{:X};", u32::from(c)),
                2 => format!("<![CDATA[{c}]]>"),
                3 => format!("<!-- c -->{c}<?p i?>"),
                _ => format!("&{c};"),
            };
            (
                replaced(text, place.start..place.start + c.len_utf8(), &spelt),
                format!("{spelt} for {c:?}"),
            )
        }
        19 | 20 => {
            let between = any(BETWEEN, random);
            let at = [element.start, element.end][random.usize(..2)];
            (
                replaced(text, at..at, between),
                format!("{between:?} beside <{name}>"),
            )
        }
        21 => {
            let declaration = any(DECLARATIONS, random);
            let root = text
                .find("<DSP")
                .or_else(|| text.find("<part"))
                .unwrap_or(0);
            (
                format!("{declaration}{}", &text[root..]),
                format!("{declaration:?} at the begin"),
            )
        }
        22 => {
            let with = ["\r\n", "\r", " ", ""][random.usize(..4)];
            (text.replace('\n', with), format!("{with:?} for line feeds"))
        }
        _ => {
            // Gives all elements a prefix, which may differ from the declared one.
            let declared = ["d", "e"][random.usize(..2)];
            let prefixed = text
                .replace("</", "\u{0}")
                .replace('<', "<d:")
                .replace('\u{0}', "</d:")
                .replace("<d:!", "<!")
                .replace("<d:?", "<?")
                .replace(" xmlns=", &format!(" xmlns:{declared}="));
            (prefixed, format!("prefix d, with {declared} declared"))
        }
    }
}

/// The range of a random attribute value or element text.
fn value(parts: &Parts, random: &mut Rng) -> Range<usize> {
    if parts.texts.is_empty() || (random.bool() && !parts.attributes.is_empty()) {
        match parts.attributes.as_slice() {
            [] => 0..0,
            some => any(some, random).2.clone(),
        }
    } else {
        any(&parts.texts, random).clone()
    }
}

/// A near miss of a value: for a number, a neighbouring number; otherwise the text doubled, or without its first word.
fn beside(old: &str, random: &mut Rng) -> String {
    match old.trim().parse::<u64>() {
        Ok(number) if random.bool() => (number + 1).to_string(),
        Ok(number) => number.saturating_sub(1).to_string(),
        Err(_) if random.bool() => format!("{old} {old}"),
        Err(_) => old.split_whitespace().skip(1).collect::<Vec<_>>().join(" "),
    }
}

fn misspelt(word: &str, random: &mut Rng) -> String {
    let mut letters: Vec<char> = word.chars().collect();
    if letters.is_empty() {
        return "x".to_owned();
    }
    let at = random.usize(..letters.len());
    match random.u32(..5) {
        0 => drop(letters.remove(at)),
        1 => letters.insert(at, letters[at]),
        2 => letters.swap(at, 0),
        3 => {
            letters[at] = if letters[at].is_lowercase() {
                letters[at].to_ascii_uppercase()
            } else {
                letters[at].to_ascii_lowercase()
            }
        }
        _ => letters[at] = random.lowercase(),
    }
    letters.into_iter().collect()
}

fn boundary(text: &str, mut at: usize) -> usize {
    while !text.is_char_boundary(at) {
        at -= 1;
    }
    at
}

/// Damages a text by changing bytes, removing them, or inserting invalid ones.
fn damaged(text: &str, random: &mut Rng, what: &mut String) -> Vec<u8> {
    let mut bytes = text.as_bytes().to_vec();
    if bytes.is_empty() {
        return bytes;
    }
    let at = random.usize(..bytes.len());
    let more: &[u8] = match random.u32(..8) {
        0 => {
            bytes.truncate(at);
            *what += &format!(" ends at byte {at};");
            return bytes;
        }
        1 => {
            bytes.remove(at);
            *what += &format!(" without byte {at};");
            return bytes;
        }
        2 => b"\0",
        3 => b"\xff",
        4 => b"\xc3",
        5 => b"\xed\xa0\x80",
        6 => b"\xc0\xaf",
        _ => b"\x1b",
    };
    bytes.splice(at..at, more.iter().copied());
    *what += &format!(" {more:x?} at byte {at};");
    bytes
}

/// Converts a text to another encoding.
fn encoded(text: &str, random: &mut Rng, what: &mut String) -> Vec<u8> {
    let (name, bytes): (_, Vec<u8>) = match random.u32(..5) {
        0 => (
            "UTF-16LE",
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ),
        1 => (
            "UTF-16BE",
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ),
        2 => {
            let marked = std::iter::once(0xfeff).chain(text.encode_utf16());
            (
                "UTF-16LE with its mark",
                marked.flat_map(u16::to_le_bytes).collect(),
            )
        }
        3 => {
            let marked = std::iter::once(0xfeff).chain(text.encode_utf16());
            (
                "UTF-16BE with its mark",
                marked.flat_map(u16::to_be_bytes).collect(),
            )
        }
        _ => {
            // Latin-1 has one byte for each letter, and the document declares that encoding.
            let root = text.find("<DSP").unwrap_or(0);
            let text = format!(
                "<?xml version=\"1.0\" encoding=\"ISO-8859-1\"?><!-- \u{e9} -->{}",
                &text[root..]
            );
            let latin = |c| u8::try_from(u32::from(c)).unwrap_or(b'?');
            ("ISO-8859-1", text.chars().map(latin).collect())
        }
    };
    *what += &format!(" in {name};");
    bytes
}
