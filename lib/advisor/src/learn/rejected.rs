// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the learned rules that the administrator has rejected, by leaving them in the policy as XML comments.

use dsp_schema::{
    Policy,
    analysis::Compiled,
    input::{encoding, files},
};
use roxmltree::Document;

use crate::{bisect, policy::NamedPolicy};

/// Why an access that such a rule covers gets no other one.
pub(super) const REJECTED: &str =
    "the policy has its rule as a comment; to allow it, remove <!-- and --> around that rule";

/// The policy with its rejected rules in force; `None` if it has none. Rules that people have written do not count, because
/// they turn a wide rule into a comment in order to learn narrower ones.
pub(super) fn with_rejected(base: &NamedPolicy) -> Option<Compiled> {
    let parts = files::unpack(&base.name, &base.source).ok()?;
    let texts = parts
        .iter()
        .map(|it| Some(encoding::decode(&it.name, &it.bytes).ok()?.into_owned()));
    let texts: Vec<String> = texts.collect::<Option<_>>()?;
    let mut comments = Vec::new();
    for (part, text) in texts.iter().enumerate() {
        let document = Document::parse(text).ok()?;
        let is_learned =
            |it: &str| it.trim_start().starts_with('<') && it.contains("learned: seen");
        let found = document
            .descendants()
            .filter(|it| it.is_comment() && it.text().is_some_and(is_learned));
        comments.extend(found.map(|it| (part, it.range())));
    }
    let parse = |chosen: &[(usize, std::ops::Range<usize>)]| {
        let (mut parts, mut texts) = (parts.clone(), texts.clone());
        for (part, range) in chosen {
            texts[*part].replace_range(range.start..range.start + 4, "    ");
            texts[*part].replace_range(range.end - 3..range.end, "   ");
        }
        for (part, text) in parts.iter_mut().zip(&texts) {
            part.bytes = encoding::encode(&part.bytes, text);
        }
        Policy::parse_with(
            &base.name,
            &files::pack(&parts),
            base.policy.model().defaults,
        )
        .ok()
    };
    if comments.is_empty() {
        return None;
    }
    // A rule may name a zone that has been removed since.
    let valid = || {
        let invalid = bisect::failures(&comments, |some| parse(some).map(drop).ok_or(()));
        let mut valid = comments.clone();
        for (position, ()) in invalid.into_iter().rev() {
            valid.remove(position);
        }
        parse(&valid)
    };
    Compiled::of(parse(&comments).or_else(valid)?).ok()
}
