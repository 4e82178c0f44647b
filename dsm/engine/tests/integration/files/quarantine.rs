// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Which files a quarantine closes to the other zones.

use super::accounts::Owned;
use super::{compile, confined, tree, DB, WEB};
use dsi_engine::ScId;

/// Whether a quarantine of `held` closes a file with this owner to `zone`.
fn closes(image: &[u8], held: ScId, zone: ScId, path: &str, owner: u32) -> bool {
    let tree = tree(image);
    let at = tree.locate(path.as_bytes());
    let writer = tree.quarantined_writer(zone, &at, &Owned(owner), |it| it == held);
    assert!(writer.is_none_or(|it| it == held), "{writer:?}");
    writer.is_some()
}

fn db_closes_to_web(image: &[u8], path: &str) -> bool {
    closes(image, DB, WEB, path, 0)
}

#[test]
fn files_that_the_zone_writes_are_closed_and_those_that_it_reads_are_not() {
    let image = confined(
        r#"read="/srv/private /srv/written /srv/read""#,
        r#"private="/srv/private" write="/srv/written" read="/srv/read""#,
    );
    assert!(db_closes_to_web(&image, "/srv/private/a/b"));
    assert!(db_closes_to_web(&image, "/srv/written/a/b"));
    assert!(!db_closes_to_web(&image, "/srv/read/a/b"));
    assert!(!db_closes_to_web(&image, "/srv/other"));
    assert!(!closes(&image, ScId(30), WEB, "/srv/written/a/b", 0));
}

#[test]
fn every_file_is_closed_to_the_zone_itself() {
    let image = confined(r#"private="/srv/web""#, r#"private="/srv/db""#);
    for path in ["/srv/db/table", "/usr/bin/sh"] {
        assert!(closes(&image, DB, DB, path, 0), "{path}");
    }
    assert!(!db_closes_to_web(&image, "/usr/bin/sh"));
}

#[test]
fn zone_keeps_what_it_writes_by_a_path_that_is_at_least_as_close() {
    let image = confined(
        r#"write="/srv/both /srv/db/uploads /srv/web""#,
        r#"write="/srv/both /srv/db /srv/web/exports""#,
    );
    for path in ["/srv/both/a", "/srv/db/uploads/a", "/srv/web/a"] {
        assert!(!db_closes_to_web(&image, path), "{path}");
    }
    for path in ["/srv/db/a", "/srv/web/exports/a"] {
        assert!(db_closes_to_web(&image, path), "{path}");
    }
}

#[test]
fn write_paths_that_all_zones_need_stay_open() {
    let image = confined(
        r#"read="/srv""#,
        r#"write="/run /var/log /var/log/db /etc/hosts /dev/fuse""#,
    );
    for path in ["/run/a", "/var/log/a", "/etc/hosts", "/dev/fuse"] {
        assert!(!db_closes_to_web(&image, path), "{path}");
    }
    assert!(db_closes_to_web(&image, "/var/log/db/a"));
}

const HOSTING: &str = r#"<accounts name="customers" users="2000-2009" ScID="100"><files own="/srv/data/www"/></accounts>
    <zone name="web" ScID="10"><workload unit="web.service"/><files read="/srv/data"/></zone>
    <zone name="db" ScID="20"><workload unit="db.service"/><files write="/srv/data"/></zone>
    <zone name="mail" ScID="30"><workload unit="mail.service"/><files private="/srv/data/mail"/></zone>"#;

#[test]
fn below_an_own_path_only_the_accounts_files_are_closed() {
    let (image, anna) = (compile(r#"mode="enforcing""#, HOSTING), ScId(101));
    for (owner, expected) in [(2001, true), (2002, false), (0, false)] {
        let is_closed = closes(&image, anna, WEB, "/srv/data/www/page", owner);
        assert_eq!(is_closed, expected, "{owner}");
    }
}

#[test]
fn private_paths_of_others_below_the_zones_write_path_stay_open() {
    let (image, anna) = (compile(r#"mode="enforcing""#, HOSTING), ScId(101));
    for zone in [WEB, anna] {
        assert!(!closes(&image, DB, zone, "/srv/data/www/page", 2001));
        assert!(!closes(&image, DB, zone, "/srv/data/mail/inbox", 0));
        assert!(closes(&image, DB, zone, "/srv/data/other", 0));
    }
}
