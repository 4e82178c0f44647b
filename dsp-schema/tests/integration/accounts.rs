// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Accounts and groups in names, questions, proposals, warnings and the schema.

use crate::support::documents::{access, assert_meets, errors, read, warnings};
use crate::support::xmllint;
use dsi_engine::ScId;
use dsp_schema::analysis::{Compiled, Obstacle};

const POLICY: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
  <accounts name="customers" users="2000-9999" ScID="102000">
    <files own="/home /srv/www /run/user" execute="/home"/>
  </accounts>
  <zone name="web" ScID="10"><workload unit="nginx.service"/><files accept="foreign-data: it serves their sites" read="/srv/www"/></zone>
  <zone name="db" ScID="20"><workload unit="mariadb.service"/><files private="/var/lib/mysql"/></zone>
  <allow from="web" to="customers" unix="/run/php/*"/>
  <allow from="customers" to="db" tcp="3306"/>
</DSP>"#;

fn with(elements: &str) -> String {
    POLICY.replace("</DSP>", &format!("{elements}</DSP>"))
}

#[test]
fn an_account_is_named_by_its_class_and_uid() {
    let names = read(POLICY).names();
    assert_eq!(names.spell_context(102_001), "customers/2001");
    assert_eq!(names.find("customers/9999"), Some(ScId(109_999)));
    assert_eq!(
        [109_999, 110_000].map(|it| names.declares(it)),
        [true, false]
    );
    for unknown in ["customers/10000", "customers/anna", "web/2001"] {
        assert_eq!(names.find(unknown), None, "{unknown}");
    }
}

#[test]
fn questions_take_accounts_classes_and_groups() {
    let more = r#"<contexts><group name="servers">web db</group></contexts>
        <zone name="vip" ScID="30"><workload user="2007"/></zone><allow from="vip" to="servers" tcp="80"/>"#;
    let policy = Compiled::of(read(with(more))).unwrap();
    let expected = b"
        allow customers/2001 connect db port 3306
        deny  customers/2001 connect db port 3307
        allow 102001 connect db port 3306
        allow customers connect db port 3306
        allow customers/2001 connect customers/2001 port 6379
        deny  customers/2001 connect customers/2002 port 6379
        deny  customers connect customers port 6379
        allow web unix_connect customers/2001 path /run/php/a
        deny  web unix_connect customers/2001 path /run/a
        allow default start unit cron.service user 2001 becomes customers/2001
        allow default start unit cron.service user 2001 becomes customers
        deny  default start unit cron.service user 2007 becomes customers
        allow vip connect servers port 80
        deny  servers connect servers port 80";
    assert_eq!(assert_meets(&policy, expected), 16);
    for (question, error) in [
        ("customers/1999 signal db", "only the uids 2000 to 9999"),
        ("customers/2007 signal db", "runs in zone vip"),
        ("servers@nowhere signal db", "nowhere"),
    ] {
        let message = policy
            .queries("question", question)
            .unwrap_err()
            .to_string();
        assert!(message.contains(error), "{message}");
    }
}

#[test]
fn a_proposal_names_the_class_and_never_joins_two_accounts() {
    let policy = Compiled::of(read(POLICY)).unwrap();
    let question = access(&policy, "customers/2001 connect web port 80");
    let proposal = policy.propose(POLICY.as_bytes(), &[question]).unwrap();
    assert_eq!(
        proposal.rules,
        [r#"<allow from="customers" to="web" tcp="80"/>"#]
    );
    let question = access(&policy, "customers/2001 connect customers/2002 port 80");
    assert_eq!(policy.missing(&question), Err(Obstacle::BetweenAccounts));
}

#[test]
fn accounts_may_run_their_own_files_without_a_warning() {
    assert_eq!(warnings(POLICY), "");
    let unaccepted = POLICY.replace("accept=", "comment=");
    assert_eq!(warnings(unaccepted), "foreign-data@5");
    let by_another = POLICY.replace(r#"read="/srv/www""#, r#"write="/srv/www""#);
    let by_another = by_another.replace(r#"execute="/home""#, r#"execute="/srv/www""#);
    assert_eq!(warnings(by_another), "execute-writable@3");
    let of_another = POLICY.replace(r#"read="/srv/www""#, r#"execute="/srv/www""#);
    assert_eq!(warnings(of_another), "execute-writable@5");
}

#[test]
fn a_warning_is_accepted_by_its_code_and_with_a_reason() {
    let with = |text| POLICY.replace("foreign-data: it serves their sites", text);
    assert_eq!(warnings(with("way-out: a reason")), "foreign-data@5");
    assert_eq!(warnings(with("way-out, foreign-data: a reason")), "");
    for text in ["foreign-data", "foreign-data: ", ": a reason"] {
        assert_eq!(errors(with(text)), "bad-accept@5", "{text}");
    }
    assert_eq!(errors(with("ended-rule: a reason")), "bad-word@5");
}

#[test]
fn a_range_leaves_out_the_systems_uids() {
    let of = |users| POLICY.replace("2000-9999", users);
    for users in ["0-9", "999-1999", "2000-61184", "65534", "2000-99999"] {
        assert_eq!(errors(of(users)), "bad-accounts@2", "{users}");
    }
    for users in ["1000-61183", "65536-99999"] {
        assert_eq!(warnings(of(users)), "", "{users}");
    }
}

#[test]
fn only_accounts_have_own_paths() {
    assert_eq!(errors(POLICY.replace("private=", "own=")), "own-in-zone@6");
}

#[test]
fn accounts_get_no_protocol_without_labels() {
    let rule = |ends, protocol| with(&format!(r#"<allow {ends} protocols="{protocol}"/>"#));
    for ends in [
        r#"from="customers" to="outside""#,
        r#"from="web" to="db customers""#,
    ] {
        assert_eq!(errors(rule(ends, "gre")), "between-accounts@9");
        read(rule(ends, "sctp"));
    }
    read(rule(r#"from="web" to="db""#, "gre"));
}

#[test]
fn the_schema_accepts_accounts() {
    let without_users = POLICY.replace(r#"users="2000-9999""#, "");
    assert_eq!(
        xmllint::verdicts(&[POLICY.as_bytes(), without_users.as_bytes()]),
        [true, false]
    );
}
