// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Adds the changed ranges of accounts to the report.

use std::collections::BTreeSet;

use dsi_engine::image::AccountRange;
use dsp_schema::analysis::AccountsChange;

use super::{
    compare::Pair,
    files::push,
    report::{About, Accounts, DiffReport},
};

pub fn add(
    pair: &Pair<'_>,
    report: &mut DiffReport,
    AccountsChange { name, ranges }: &AccountsChange,
) {
    let in_words = |it: AccountRange| {
        format!(
            "uids {}-{} with ScIDs from {}",
            it.first_user,
            it.last_user(),
            it.first_zone
        )
    };
    let [was, now] = ranges.map(|it| it.map_or_else(|| "no uids".to_owned(), in_words));
    let text = format!("  {name} now has {now} instead of {was} (accounts)");
    let [was, now] = ranges.map(|it| {
        it.map(|it| Accounts {
            users: (it.first_user, it.last_user()),
            scid: it.first_zone.0,
        })
    });
    let about = About::Accounts {
        name: name.clone(),
        was,
        now,
    };
    let rules = ranges.map(|it| BTreeSet::from_iter(it.map(|it| it.rule)));
    push(pair, report, (about, text), &rules);
}
