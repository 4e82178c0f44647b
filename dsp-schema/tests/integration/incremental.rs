// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Shows that incremental parsing gives the same result as `parse`, for any change and any edit hints, and that it
//! parses only a part of the document after ordinary changes. PROPTEST_CASES in the environment is the number of cases
//! of each property.

mod short_form;

use crate::support::generate::{cases, document, jobs, rule};
use crate::support::mutate;
use dsi_engine::image::MAGIC_SAFE_DEFAULTS;
use dsp_schema::input::files::{self, File};
use dsp_schema::{IncrementalPolicy, NAMESPACE, Policy};
use fastrand::Rng;
use proptest::collection::vec;
use proptest::prelude::*;
use sha2::{Digest, Sha256};

const NAME: &str = "policy.xml";

const OPERATORS: [(&str, &str); 4] = [
    (
        "main.xml",
        include_str!("../../examples/three-operators/main.xml"),
    ),
    (
        "phonemania.xml",
        include_str!("../../examples/three-operators/phonemania.xml"),
    ),
    (
        "ringbell.xml",
        include_str!("../../examples/three-operators/ringbell.xml"),
    ),
    (
        "tenderly.xml",
        include_str!("../../examples/three-operators/tenderly.xml"),
    ),
];

/// What may stand between two rules.
const BETWEEN: [&str; 8] = [
    "",
    "",
    "\n",
    "\r\n\t",
    "  ",
    "<!-- \u{e9}\u{4e2d} -->",
    "\n<!-- <hosting>\n -->",
    "<?note <a> ?>",
];

/// Opening markup that changes the meaning of the following text, each with its closing markup.
const BRACKETS: [(&str, &str); 9] = [
    ("<!--", "-->"),
    ("<?hide ", "?>"),
    ("<![CDATA[", "]]>"),
    ("<hosting>", "</hosting>"),
    ("<hosting comment='", "'/>"),
    ("</rules><!--", "--><rules>"),
    ("</rules><rules>", ""),
    ("<rules>", "</rules>"),
    ("\0", "\u{fffe}"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Read {
    Partly,
    Wholly,
    Refused,
}

/// A document and its parser state, from one change to the next.
struct Chain {
    bytes: Vec<u8>,
    reading: Option<IncrementalPolicy>,
}

impl Chain {
    fn new(bytes: impl AsRef<[u8]>) -> Self {
        let bytes = bytes.as_ref().to_vec();
        let reading = IncrementalPolicy::parse(NAME, &bytes, dsp_schema::Defaults::Safe).unwrap();
        assert_eq!(reading.policy(), &Policy::parse(NAME, &bytes).unwrap());
        assert!(!reading.was_partial());
        Self {
            bytes,
            reading: Some(reading),
        }
    }

    /// Advances to the next document with correct edits.
    fn to(&mut self, next: impl AsRef<[u8]>) -> Read {
        self.by(next.as_ref(), &edits(&self.bytes, next.as_ref()))
    }

    /// Checks a change against a full parse. A refused change leaves the document as it was.
    fn by(&mut self, next: &[u8], edits: &[[u32; 3]]) -> Read {
        let reading = self.reading.take();
        let reading = reading.unwrap_or_else(|| {
            IncrementalPolicy::parse(NAME, &self.bytes, dsp_schema::Defaults::Safe).unwrap()
        });
        let found = reading.change(NAME, &self.bytes, next, edits, Sha256::digest(next).into());
        let shown = || {
            let [from, to] = [&self.bytes, next].map(String::from_utf8_lossy);
            format!("from\n{from:.9000}\nto\n{to:.9000}\nby {edits:?}")
        };
        match (
            found,
            Policy::parse_stored(NAME, next, &MAGIC_SAFE_DEFAULTS),
        ) {
            (Ok(found), Ok(expected)) => {
                assert_eq!(found.policy(), &expected, "{}", shown());
                let partial = found.was_partial();
                (self.bytes, self.reading) = (next.to_vec(), Some(found));
                if partial { Read::Partly } else { Read::Wholly }
            }
            (Err(found), Err(expected)) => {
                let [found, expected] =
                    [found, expected].map(|f| serde_json::to_string(&f).unwrap());
                assert_eq!(found, expected, "{}", shown());
                Read::Refused
            }
            (Ok(_), Err(faults)) => panic!("accepted despite {faults}: {}", shown()),
            (Err(faults), Ok(_)) => panic!("refused for {faults}: {}", shown()),
        }
    }
}

/// Computes correct edits. After a difference, the texts are resynchronized where several tags match.
fn edits(old: &[u8], new: &[u8]) -> Vec<[u32; 3]> {
    const SAME: usize = 100;
    let tags = |text: &[u8]| -> Vec<usize> {
        let tags = (0..text.len()).filter(|at| text[*at] == b'<');
        tags.take(200).collect()
    };
    let (mut old, mut new, mut edits) = (old, new, Vec::new());
    while old != new {
        let stay = old.iter().zip(new).take_while(|(a, b)| a == b).count();
        (old, new) = (&old[stay..], &new[stay..]);
        let (gone, come) = (tags(old), tags(new));
        let pairs = gone
            .iter()
            .flat_map(|go| come.iter().map(move |come| (*go, *come)));
        let meet = pairs.filter(|(go, come)| {
            old[*go..]
                .iter()
                .take(SAME)
                .eq(new[*come..].iter().take(SAME))
        });
        let (go, come) = meet
            .min_by_key(|(go, come)| go + come)
            .unwrap_or((old.len(), new.len()));
        (old, new) = (&old[go..], &new[come..]);
        edits.push([stay, go, come].map(|count| count as u32));
    }
    edits
}

fn packed(files: impl IntoIterator<Item = (&'static str, impl Into<Vec<u8>>)>) -> Vec<u8> {
    let files = files.into_iter().map(|(name, bytes)| File {
        name: name.to_owned(),
        bytes: bytes.into(),
    });
    files::pack(&files.collect::<Vec<_>>())
}

/// Distinct rules that use numbers and no names.
fn hostings(count: usize) -> Vec<String> {
    let hosting = |n| format!("<hosting><SnID>{n}</SnID><ScID>10</ScID></hosting>");
    (1..=count).map(hosting).collect()
}

/// A document with a rule of interest far from both ends of the rules, and `last` behind them.
fn around(rule: &str, last: &str) -> String {
    let mut rules = hostings(12);
    rules.insert(6, rule.to_owned());
    rules.push(last.to_owned());
    document(&rules)
}

/// Builds a document from pieces, each a rule or the text between two rules. Also returns the offset of the first piece.
fn of_pieces(head: &str, pieces: &[String]) -> (String, usize) {
    let text = document(&[pieces.concat()]).replacen(" mode=\"enforcing\"", head, 1);
    let first = text.find("<rules>\n").unwrap() + "<rules>\n".len();
    (text, first)
}

fn pool() -> impl Strategy<Value = Vec<String>> {
    // Transitions without a condition would contradict the other rules.
    let jobs = jobs().prop_map(|job| job.replace("<transition>", "<transition user='9'>"));
    vec(prop_oneof![6 => rule(false), 1 => jobs], 30)
}

/// Rules of `pool` with what may stand between them.
fn pieces(pool: &[String], count: usize, random: &mut Rng) -> Vec<String> {
    let piece = |_| {
        let rule = random.choice(pool).unwrap();
        let id = match random.u8(..3) {
            0 => format!(" id='r{}' comment='\u{20ac}\n'>", random.u64(..)),
            _ => ">".to_owned(),
        };
        rule.replacen('>', &id, 1) + random.choice(BETWEEN).unwrap()
    };
    (0..count).map(piece).collect()
}

proptest! {
    #![proptest_config(cases(100))]

    #[test]
    fn added_and_removed_rules_are_parsed_incrementally(pool in pool(), seed: u64) {
        let random = &mut Rng::with_seed(seed);
        let heads = [" mode='enforcing'", "\nmode='permissive' version_label='\u{e9}'", " mode='enforcing' default='allow'"];
        let mut old = pieces(&pool, 20, random);
        let (text, mut first) = of_pieces(heads[0], &old);
        let mut chain = Chain::new(text);
        for _ in 0..6 {
            let head = random.choice(heads).unwrap();
            let begin = of_pieces(head, &[]).1;
            let mut edits = vec![[0, first as u32, begin as u32]];
            let (mut new, mut rest, mut longest) = (Vec::new(), &old[..], 0);
            while !rest.is_empty() {
                let stay = rest.split_off(..random.usize(..9).min(rest.len())).unwrap();
                let go = rest.split_off(..random.usize(..4).min(rest.len())).unwrap();
                let come = pieces(&pool, random.usize(..4), random);
                edits.push([stay, go, &come].map(|pieces| pieces.concat().len() as u32));
                longest = longest.max(stay.len());
                new.extend(stay.iter().cloned().chain(come));
            }
            let expected = if longest > 1 { Read::Partly } else { Read::Wholly };
            prop_assert_eq!(chain.by(of_pieces(head, &new).0.as_bytes(), &edits), expected);
            (old, first) = (new, begin);
        }
    }

    #[test]
    fn rules_that_may_contradict_are_checked_against_all(pool in pool(), others in vec(rule(true), 8), seed: u64) {
        let random = &mut Rng::with_seed(seed);
        let mut chain = Chain::new(document(&pool));
        for other in others {
            let mut rules = pool.clone();
            rules.insert(random.usize(..=rules.len()), other);
            chain.to(document(&rules));
        }
    }

    #[test]
    fn no_edit_hides_a_rule_or_shows_one(pool in pool(), seed: u64) {
        let random = &mut Rng::with_seed(seed);
        let sound = of_pieces(" mode='enforcing'", &pieces(&pool, 16, random)).0;
        let mut chain = Chain::new(&sound);
        for _ in 0..10 {
            let mut text = chain.bytes.clone();
            let tags: Vec<usize> = (0..text.len()).filter(|at| text[*at] == b'<').collect();
            let lines: Vec<usize> = tags.iter().copied().filter(|at| text[..*at].ends_with(b"\n")).collect();
            let mut places = [(); 2].map(|()| match random.u8(..8) {
                0 => random.usize(..text.len()),
                1 | 2 => *random.choice(&tags).unwrap(),
                _ => *random.choice(&lines).unwrap(),
            });
            places.sort_unstable();
            let [from, to] = places;
            let some = [2, BRACKETS.len()][random.usize(..2)];
            let (open, close) = BRACKETS[random.usize(..some)];
            text.splice(to..to, close.bytes());
            text.splice(from..from, open.bytes());
            let edits = [[from, 0, open.len()], [to - from, 0, close.len()]];
            if chain.by(&text, &edits.map(|edit| edit.map(|count| count as u32))) != Read::Refused && random.bool() {
                chain.to(&sound);
            }
        }
    }

    #[test]
    fn wrong_edits_do_not_change_the_result(pool in pool(), seed: u64) {
        let random = &mut Rng::with_seed(seed);
        let mut rules = pool[..12].to_vec();
        let mut chain = Chain::new(document(&rules));
        for _ in 0..8 {
            let n = random.usize(..rules.len());
            rules[n] = match random.bool() {
                true => random.choice(&pool).unwrap().clone(),
                // The replacement keeps the length of the rule's text.
                false => rules[n].replacen(">10<", ">20<", 1),
            };
            let next = document(&rules).into_bytes();
            let mut edits = edits(&chain.bytes, &next);
            edits.truncate(random.usize(..3));
            for _ in 0..random.usize(..3) {
                let lie = [(); 3].map(|()| [0, 0, 1, random.u32(..2000), u32::MAX][random.usize(..5)]);
                edits.insert(random.usize(..=edits.len()), lie);
            }
            chain.by(&next, &edits);
        }
    }
}

#[test]
fn mutants_of_one_file_and_of_several_match_a_full_parse() {
    let alone = include_str!("../../examples/two-operators.xml");
    let mut chains = [Chain::new(alone), Chain::new(packed(OPERATORS))];
    let mut partly = [0, 0];
    let mutants = u64::from(cases(1500).cases);
    for number in 0..mutants {
        let (kind, file) = (number as usize % 2, number as usize / 2 % OPERATORS.len());
        let mut files = [&[(NAME, alone)][..], &OPERATORS][kind].to_vec();
        let file = file % files.len();
        let mutant = mutate::mutant(&[files[file].1.to_owned()], number);
        println!("{}", mutant.what);
        let files = files.drain(..).enumerate();
        let next = packed(files.map(|(n, (name, text))| {
            (
                name,
                if n == file {
                    &mutant.bytes
                } else {
                    text.as_bytes()
                },
            )
        }));
        partly[kind] += u64::from(chains[kind].to(next) == Read::Partly);
    }
    assert!(
        partly.iter().all(|count| *count > mutants / 50),
        "{partly:?}"
    );
}

#[test]
fn ordinary_changes_are_read_partly() {
    let text = document(&hostings(20));
    let mut chain = Chain::new(&text);
    assert_eq!(chain.by(text.as_bytes(), &[]), Read::Partly);
    let commented = text
        .replace("<hosting><SnID>5<", "<!--<hosting><SnID>5<")
        .replace("<hosting><SnID>15<", "--><hosting><SnID>15<");
    for next in [
        commented,
        text.replace("enforcing", "permissive"),
        text.replace("<contexts>", "<contexts>\n<context ScID='7' name='seven'/>"),
        text.replace("</nodes>", "<group name='more'>rack 20</group></nodes>"),
        // No rule names the changed group.
        text.replace("munster 9-12", "munster"),
        format!("\u{feff}<?xml version='1.0'?>\n{text}"),
    ] {
        assert_eq!(chain.to(&next), Read::Partly, "{next}");
        chain = Chain::new(&text);
    }
}

#[test]
fn the_short_form_around_the_rules_is_read_again() {
    let short =
        "<zone name='z' ScID='7'><workload user='1'/></zone><allow from='z' to='all' tcp='1'/>";
    let text = document(&hostings(20))
        .replace("<contexts>", &format!("{short}<contexts>"))
        .replace(
            "</DSP>",
            "<deny from='z' to='ten'/><deny from='z' to='twenty'/></DSP>",
        );
    let rules = hostings(20).join("\n");
    let ports: String = (1..=1024).map(|n| format!("{} ", 2 * n)).collect();
    let port = "<network_permission><source_ScID>7</source_ScID><target_ScID>31</target_ScID><port>9999</port></network_permission>";
    let with_port = text.replace("<hosting><SnID>9<", &format!("{port}<hosting><SnID>9<"));
    for (from, to, expected) in [
        (
            &text,
            text.replace("user='1'/>", "user='1'/><workload user='2'/>"),
            Read::Partly,
        ),
        (
            &text,
            text.replace("<deny from='z' to='ten'/>", ""),
            Read::Partly,
        ),
        (
            &text,
            text.replace("to='twenty'", "to='all' tcp='1'"),
            Read::Refused,
        ),
        // Long-form rules outside `<rules>` are refused.
        (
            &text,
            text.replace("<rules>", "").replace("</rules>", ""),
            Read::Refused,
        ),
        (
            &text,
            text.replace(&rules, "").replace(
                "<deny from='z' to='ten'",
                &format!("{}<deny from='z' to='ten'", hostings(19).join("\n") + "\n"),
            ),
            Read::Refused,
        ),
        // An unchanged rule counts toward the port ranges of its pair.
        (
            &text,
            text.replace("tcp='1'", &format!("tcp='{ports}'")),
            Read::Partly,
        ),
        (
            &with_port,
            with_port.replace("tcp='1'", &format!("tcp='{ports}'")),
            Read::Refused,
        ),
    ] {
        assert_eq!(Chain::new(from).to(&to), expected, "{to}");
    }
}

#[test]
fn other_encodings_are_read_wholly() {
    let text = |count| document(&hostings(count)).replace("<rules>", "<rules><!-- \u{e9} -->");
    let latin = |count| -> Vec<u8> {
        let text = format!("<?xml version='1.0' encoding='ISO-8859-1'?>{}", text(count));
        text.chars().map(|c| c as u8).collect()
    };
    let mut chain = Chain::new(text(20));
    assert_eq!(chain.to(latin(20)), Read::Wholly);
    assert_eq!(chain.to(latin(21)), Read::Wholly);
    assert_eq!(chain.to(text(21)), Read::Wholly);
    assert_eq!(
        chain.to(format!("\n <?xml version='1.0'?>{}", text(22))),
        Read::Partly
    );
}

#[test]
fn each_file_of_several_is_read_partly() {
    let mut chain = Chain::new(packed(OPERATORS));
    let mut files = OPERATORS.map(|(name, text)| (name, text.to_owned()));
    for (n, zone) in [10, 100, 200, 300].into_iter().enumerate() {
        let rule =
            format!("<system_permission><source_ScID>{zone}</source_ScID></system_permission>");
        files[n].1 = files[n].1.replace("<rules>", &format!("<rules>\n{rule}"));
        assert_eq!(chain.to(packed(files.clone())), Read::Partly);
    }
    // Unchanged rules now exceed their part's delegation.
    files[0].1 = files[0].1.replace(" reach=\"outside\"", "");
    assert_eq!(chain.to(packed(files)), Read::Refused);
}

#[test]
fn rules_that_go_to_another_file_are_its_rules() {
    let main = |rules: &str| {
        let includes = "<includes><include href='a.xml' contexts='10'/></includes><contexts>";
        document(&[rules.to_owned()]).replace("<contexts>", includes)
    };
    let part = |rules: &str| format!("<part xmlns='{NAMESPACE}'><rules>{rules}</rules></part>");
    let rules = "<system_permission><source_ScID>10</source_ScID></system_permission>\n".repeat(9);
    let [here, there] = [(&*rules, ""), ("", &*rules)]
        .map(|(own, other)| packed([(NAME, main(own)), ("a.xml", part(other))]));
    let at = |bytes: &[u8]| String::from_utf8_lossy(bytes).find(&rules).unwrap() as u32;
    let edits = [[0, at(&here), at(&there)], [rules.len() as u32, 0, 0]];
    assert_eq!(Chain::new(&here).by(&there, &edits), Read::Wholly);
}

#[test]
fn declarations_behind_the_rules_keep_their_places() {
    let text = |count| {
        let text = document(&hostings(count));
        let (from, to) = (
            text.find("<contexts>").unwrap(),
            text.find("<rules>").unwrap(),
        );
        let rest = text[to..].replace("</DSP>", &format!("{}</DSP>", &text[from..to]));
        format!("{}{rest}", &text[..from])
    };
    assert_eq!(Chain::new(text(9)).to(text(11)), Read::Partly);
}

#[test]
fn a_group_is_used_as_long_as_one_rule_names_it() {
    let user = "<hosting><SnID>rack</SnID><ScID>all</ScID></hosting>";
    let mut chain = Chain::new(around(user, ""));
    let more = around(user, "").replace("<rules>", &format!("<rules>{}", hostings(3).concat()));
    for (next, used) in [
        (more.clone(), true),
        (more.replace(user, ""), false),
        (more, true),
    ] {
        assert_eq!(chain.to(next), Read::Partly);
        let dsp = chain.reading.as_ref().unwrap().policy();
        assert_eq!((dsp.groups[0].used, dsp.node_groups[0].used), (used, used));
    }
}

#[test]
fn rules_that_stay_follow_their_declarations() {
    let text = around("<hosting><SnID>rack</SnID><ScID>both</ScID></hosting>", "");
    for (from, to, expected) in [
        ("munster 9-12", "munster", Read::Wholly),
        ("10 twenty<", "10<", Read::Wholly),
        ("\"rack\"", "\"shelf\"", Read::Refused),
    ] {
        assert_eq!(Chain::new(&text).to(text.replace(from, to)), expected);
    }
    let text = around("<hosting><SnID>1</SnID><ScID>30</ScID></hosting>", "");
    assert_eq!(
        Chain::new(&text).to(text.replace("30-31", "31")),
        Read::Refused
    );
}

#[test]
fn rules_that_stay_follow_their_prefixes() {
    let text = around("<p:hosting><SnID>1</SnID><ScID>10</ScID></p:hosting>", "");
    for tag in ["<DSP", "<rules"] {
        let bound = |uri: &str| text.replace(tag, &format!("{tag} xmlns:p='{uri}'"));
        let mut chain = Chain::new(bound(NAMESPACE));
        assert_eq!(chain.to(bound(NAMESPACE)), Read::Partly);
        assert_eq!(chain.to(bound("urn:other")), Read::Refused);
        assert_eq!(chain.to(&text), Read::Refused);
    }
}

#[test]
fn a_new_rule_is_checked_against_unchanged_rules() {
    let permission = |kind: &str, ends: &str, word: &str| {
        ["grant", "deny"].map(|says| {
            format!("<{kind}_permission><source_ScID>10</source_ScID>{ends}<{says}>{word}</{says}></{kind}_permission>")
        })
    };
    let target = "<target_ScID>both</target_ScID>";
    for [stays, comes] in [
        permission("socket", target, "bind"),
        permission("network", target, "send"),
        permission("process", target, "trace"),
        permission("system", "", "bpf"),
        [("both", 10), ("20", 20)].map(|(parent, new)| {
            format!("<transition><parent_ScID>{parent}</parent_ScID><binary_ScID>10</binary_ScID><new_ScID>{new}</new_ScID></transition>")
        }),
        [("1-9", 10), ("9", 20)].map(|(port, new)| {
            format!("<socket_label><protocol>tcp</protocol><port>{port}</port><new_ScID>{new}</new_ScID></socket_label>")
        }),
        [1, 2].map(|n| format!("<hosting id='one'><SnID>{n}</SnID><ScID>20</ScID></hosting>")),
    ] {
        let mut chain = Chain::new(around(&stays, ""));
        assert_eq!(chain.to(around(&stays, &comes)), Read::Refused, "{comes}");
        assert_eq!(chain.to(around("", &comes)), Read::Partly, "{comes}");
    }
}

#[test]
fn rules_that_stay_count_towards_the_size_of_the_image() {
    // A hosting entry in the image has 12 bytes, and each zone needs two entries.
    let zones = dsi_engine::image::MAX_LEN / 20;
    let many = format!("<contexts><context ScID='100-{zones}' name='many'/>");
    let rule = "<hosting><SnID>1</SnID><ScID>many</ScID></hosting>";
    let text = |last| around(rule, last).replace("<contexts>", &many);
    assert_eq!(Chain::new(text("")).to(text(rule)), Read::Refused);
}

#[test]
fn rules_that_stay_count_towards_the_bounds_of_a_file() {
    let comment = |word: &str, times| format!("<!--{}-->", word.repeat(times));
    let prefixes = comment("xmlns:", 30);
    let mut chain = Chain::new(around(&prefixes, ""));
    // Text that is parsed again in each version of the document counts only once toward the XML limits.
    for more in [1, 2, 1, 2, 2] {
        assert_eq!(
            chain.to(around(&prefixes, &comment("xmlns:", more))),
            Read::Partly
        );
    }
    assert_eq!(
        chain.to(around(&prefixes, &comment("xmlns:", 3))),
        Read::Refused
    );

    for (word, most) in [("=", 5_000_000), ("<", 10_000_000)] {
        let (text, more) = (around(&comment(word, most - 500), ""), comment(word, 500));
        let edits = [[text.len() as u32, 0, more.len() as u32]];
        assert_eq!(
            Chain::new(&text).by((text + &more).as_bytes(), &edits),
            Read::Refused
        );
    }
}

#[test]
fn rules_that_stay_count_towards_the_namespaces_of_the_parser() {
    let rule = |n: usize| {
        format!(
            "<p:hosting xmlns='{n}'><p:SnID xmlns='{n}a'>1</p:SnID><p:ScID xmlns='{n}b'>10</p:ScID></p:hosting>"
        )
    };
    let text = |count| {
        let rules: Vec<String> = (0..count).map(rule).collect();
        document(&rules).replace("<DSP", &format!("<DSP xmlns:p='{NAMESPACE}'"))
    };
    assert_eq!(Chain::new(text(21_800)).to(text(21_900)), Read::Refused);
}

#[test]
fn the_parser_can_be_sent_to_another_thread() {
    fn shared<T: Send + Sync + std::fmt::Debug>() {}
    shared::<IncrementalPolicy>();
}
