// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Compares matching and precedence with a naive model that shares no code with the engine, on seeded random cases.

use super::{HEX, document, place};
use dsi_engine::ScId;
use dsi_engine::container::{Container, Placement, Pod, normalise_image, pattern};
use dsp_schema::Policy;
use dsp_schema::analysis::Compiled;
use fastrand::Rng;
use std::collections::BTreeSet;

fn glob(pattern: &str, text: &str) -> bool {
    match pattern.strip_prefix('*') {
        Some(rest) => (0..=text.len()).any(|n| glob(rest, &text[n..])),
        None if pattern.is_empty() || text.is_empty() => pattern == text,
        None => pattern[..1] == text[..1] && glob(&pattern[1..], &text[1..]),
    }
}

/// All texts of up to `most` characters.
fn texts(alphabet: &str, most: usize) -> Vec<String> {
    let mut all = vec![String::new()];
    let mut next = 0;
    while all[next].len() < most {
        let stem = all[next].clone();
        all.extend(alphabet.chars().map(|c| format!("{stem}{c}")));
        next += 1;
    }
    all
}

#[test]
fn short_patterns_match_cover_and_overlap_as_their_sets_of_texts_do() {
    // The texts include a letter that no pattern has, and are long enough to hold the letters of two patterns.
    let (patterns, texts) = (texts("ab*", 4), texts("abc", 6));
    let sets: Vec<Vec<bool>> = (patterns.iter())
        .map(|pattern| texts.iter().map(|text| glob(pattern, text)).collect())
        .collect();
    for (a, of_a) in patterns.iter().zip(&sets) {
        for (text, expected) in texts.iter().zip(of_a) {
            assert_eq!(pattern::matches(a, text), *expected, "{a} {text}");
        }
        for (b, of_b) in patterns.iter().zip(&sets) {
            let both = || of_a.iter().zip(of_b);
            assert_eq!(
                pattern::matches(a, b),
                both().all(|(a, b)| *a || !*b),
                "{a} covers {b}"
            );
            assert_eq!(
                pattern::overlap(a, b),
                both().any(|(a, b)| *a && *b),
                "{a} overlaps {b}"
            );
        }
    }
}

pub(super) const PATTERNS: [&str; 8] = ["a", "ab", "b", "a*", "*b", "ab*", "a*b", "*"];
const NAMES: [&str; 5] = ["a", "ab", "b", "abb", "ba"];
/// Image names as they are written, and in full.
const IMAGES: [(&str, &str); 3] = [
    ("app", "docker.io/library/app"),
    ("team/app", "docker.io/team/app"),
    ("reg.example/app", "reg.example/app"),
];
const IMAGE_PATTERNS: [(&str, &str); 3] = [
    ("*", "*"),
    ("a*", "docker.io/library/a*"),
    ("reg.example/*", "reg.example/*"),
];

fn pick<T: Copy>(rng: &mut Rng, items: &[T]) -> T {
    items[rng.usize(..items.len())]
}

/// An empty text is an absent condition.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NaiveSelector {
    name: &'static str,
    namespace: &'static str,
    image: (&'static str, &'static str),
    tag: &'static str,
    digest: bool,
    /// The requirements on a pod's labels: each has a key, whether it is negated, and a value.
    labels: Vec<(&'static str, bool, &'static str)>,
}

impl NaiveSelector {
    pub(super) fn random(rng: &mut Rng) -> Self {
        let mut it = Self::default();
        if rng.bool() {
            it.namespace = pick(rng, &PATTERNS);
            for key in ["x", "y"] {
                if rng.u8(..3) == 0 {
                    it.labels.push((key, rng.bool(), pick(rng, &PATTERNS)));
                }
            }
        }
        if rng.u8(..3) == 0 {
            it.image = pick(rng, &[IMAGES, IMAGE_PATTERNS].concat());
            it.digest = it.image.0 != "*" && rng.u8(..4) == 0;
            it.tag = if it.digest {
                ""
            } else {
                pick(rng, &["", "", "1", "1*", "latest"])
            };
        }
        if it == Self::default() || rng.u8(..3) == 0 {
            it.name = pick(rng, &PATTERNS);
        }
        it
    }

    pub(super) fn attributes(&self) -> String {
        let labels = self.labels.iter().map(|label| match *label {
            (key, false, "*") => key.to_owned(),
            (key, true, "*") => format!("!{key}"),
            (key, false, value) => format!("{key}={value}"),
            (key, true, value) => format!("{key}!={value}"),
        });
        let image = match (self.image.0, self.tag, self.digest) {
            (name, _, true) => format!("{name}@sha256:{HEX}"),
            (name, "", _) => name.to_owned(),
            (name, tag, _) => format!("{name}:{tag}"),
        };
        [
            ("container", self.name),
            ("image", &image),
            ("k8s_namespace", self.namespace),
            ("k8s_labels", &labels.collect::<Vec<_>>().join(",")),
        ]
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| format!(" {name}='{value}'"))
        .collect()
    }

    pub(super) fn matches(&self, it: &NaiveContainer) -> bool {
        let fits = |pattern: &str, text| pattern.is_empty() || glob(pattern, text);
        let has = |key, value| {
            it.labels
                .iter()
                .any(|own| own.0 == key && glob(value, own.1))
        };
        self.namespace.is_empty() == it.namespace.is_empty()
            && fits(self.namespace, it.namespace)
            && fits(self.name, it.name)
            && fits(self.image.1, it.image.1)
            && fits(self.tag, it.tag)
            && (it.digest || !self.digest)
            && self
                .labels
                .iter()
                .all(|(key, negated, value)| has(*key, value) != *negated)
    }

    fn score(&self) -> [usize; 6] {
        let score = |pattern: &str| match pattern.contains('*') {
            true => 1 + pattern.replace('*', "").len(),
            false => 1000 * pattern.len().min(1),
        };
        [
            score(self.namespace),
            self.labels.len(),
            score(self.name),
            self.digest.into(),
            score(self.tag),
            score(self.image.1),
        ]
    }
}

#[derive(Debug)]
pub(super) struct NaiveContainer {
    name: &'static str,
    /// The container's Kubernetes namespace; empty outside a pod.
    namespace: &'static str,
    image: (&'static str, &'static str),
    tag: &'static str,
    digest: bool,
    labels: Vec<(&'static str, &'static str)>,
}

impl NaiveContainer {
    pub(super) fn random(rng: &mut Rng) -> Self {
        let namespace = if rng.bool() { pick(rng, &NAMES) } else { "" };
        let is_sandbox = !namespace.is_empty() && rng.u8(..5) == 0;
        let labels = ["x", "y"].map(|key| (key, pick(rng, &["", "a", "ab", "b"])));
        Self {
            name: if is_sandbox { "" } else { pick(rng, &NAMES) },
            namespace,
            image: pick(rng, &IMAGES),
            tag: pick(rng, &["1", "12", "latest"]),
            digest: rng.bool(),
            labels: labels.into_iter().filter(|_| rng.u8(..3) != 0).collect(),
        }
    }

    /// Whether the container's namespace, or outside a pod its name, matches the corresponding pattern.
    pub(super) fn is_in(&self, containers: &str, namespaces: &str) -> bool {
        match self.namespace {
            "" => glob(containers, self.name),
            namespace => glob(namespaces, namespace),
        }
    }

    pub(super) fn place(&self, policy: &Compiled) -> Placement {
        let reference = format!("{}:{}", self.image.0, self.tag).replace(":latest", "");
        let digest = format!("sha256:{HEX}");
        let (namespace, labels) = (self.namespace, &self.labels[..]);
        let container = Container {
            name: self.name,
            image: &normalise_image(&reference),
            digests: &[if self.digest { &digest } else { "sha256:00" }],
            pod: (!namespace.is_empty()).then_some(Pod { namespace, labels }),
        };
        place(policy, &container)
    }
}

#[test]
fn placements_agree_with_the_naive_model() {
    let [mut unselected, mut contested, mut ties] = [0; 3];
    for seed in 0..400 {
        let rng = &mut Rng::with_seed(seed);
        let (mut text, mut rule) = (String::new(), 0);
        let (mut seen, mut selectors) = (BTreeSet::new(), Vec::new());
        for zone in 10..rng.u32(11..18) {
            text += &format!("<zone name='z{zone}' ScID='{zone}'>");
            rule += 1;
            for _ in 0..rng.u8(..8) {
                let selector = NaiveSelector::random(rng);
                if seen.insert(selector.clone()) {
                    text += &format!("<workload{}/>", selector.attributes());
                    rule += 1;
                    selectors.push((selector, ScId(zone), rule));
                }
            }
            text += "</zone>";
        }
        let dsp = Policy::parse("policy.xml", document(&text).as_bytes());
        let policy = Compiled::of(dsp.unwrap_or_else(|errors| panic!("{errors}"))).unwrap();
        for _ in 0..50 {
            let container = NaiveContainer::random(rng);
            let matching: Vec<_> = selectors
                .iter()
                .filter(|it| it.0.matches(&container))
                .collect();
            let best = matching.iter().map(|it| it.0.score()).max();
            let mut winners = matching.iter().filter(|it| Some(it.0.score()) == best);
            let expected = match winners.next() {
                None => Placement::Unselected,
                Some(&&(_, zone, rule)) => match winners.find(|it| it.1 != zone) {
                    None => Placement::Zone { zone, rule },
                    Some(other) => Placement::Tie {
                        rules: [rule, other.2],
                    },
                },
            };
            assert_eq!(
                container.place(&policy),
                expected,
                "seed {seed}: {container:?} in {text}"
            );
            unselected += usize::from(matching.is_empty());
            contested += usize::from(matching.len() > 1);
            ties += usize::from(matches!(expected, Placement::Tie { .. }));
        }
    }
    assert!(
        unselected > 1000 && contested > 1000 && ties > 50,
        "{unselected} {contested} {ties}"
    );
}
