// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The life of a login.

use std::{
    fs,
    io::Write as _,
    net::TcpStream,
    time::{Duration, SystemTime},
};

use dsi_api::v1::{self, admin_client::AdminClient};
use dsi_enrolment::token::{JoinToken, Joining};
use dsi_pki::Identity;
use dsi_transport::profile::Profile;
use oauth2::url::form_urlencoded;
use serde_json::json;
use smd::membership::identity::join::{JoinOptions, join};
use smd::store::directory::Directory;

use super::{JOBS, PEOPLE, Staged, bert, changed};
use crate::common::{login::Pending, shows};

#[test]
fn a_newcomer_logs_in_works_in_their_roles_and_is_named_in_the_journal() {
    let staged = Staged::with_providers("");
    shows(
        &staged.user("bert", "login").ends(2).stderr,
        &["cluster describe"],
    );
    shows(
        &staged.user("bert", "status").ends(1).stderr,
        &["dsictl login"],
    );
    let login = staged.log_in("bert", bert()).ends(0);
    shows(&login.stdout, &["corp:bert@example.com", "operate, policy"]);
    staged
        .user("bert", "pool create web --snids 100-199")
        .ends(0);
    let denied = staged.user("bert", "provider remove corp").ends(5);
    shows(
        &denied.stderr,
        &["security-officer", "corp:bert@example.com"],
    );
    let journal = staged.officer("--json journal ls").ends(0).stdout;
    for action in ["Login", "CreatePool", "RemoveProvider"] {
        let entry = journal
            .lines()
            .find(|it| it.contains(&format!(r#""does":"{action}""#)));
        shows(
            entry.unwrap(),
            &[r#""by":"corp:bert@example.com""#, r#""subject":"u-17""#],
        );
    }
    // The profile remembers the cluster.
    let mut again = Pending::start(&mut staged.command("bert", &["login"]));
    let url = again.word("https://");
    // A browser may keep a spare connection open, with half a request or none.
    let mut query = form_urlencoded::parse(url.split_once('?').unwrap().1.as_bytes());
    let (_, back) = query.find(|(name, _)| name == "redirect_uri").unwrap();
    let mut spare = TcpStream::connect(back.split('/').nth(2).unwrap()).unwrap();
    spare.write_all(b"GET / HTTP/1.1\r\n").unwrap();
    let page = staged.order("browse", url.as_str().into());
    shows(&page, &["You can close this page"]);
    again.finish().ends(0);
    assert_eq!(
        staged.officer("--json logins list").json()["logins"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
    shows(
        &staged.user("bert", "logout").ends(0).stdout,
        &["ended login"],
    );
    shows(
        &staged.user("bert", "status").ends(5).stderr,
        &["dsictl login"],
    );
    staged.user("bert", "logout").ends(0);
    staged.officer("logout").ends(1);
    let over_a_key = format!("login --cluster {}", staged.file("cluster.json").display());
    shows(&staged.officer(&over_a_key).ends(1).stderr, &["admin.key"]);
    shows(
        &staged.officer("admin remove anna").ends(1).stderr,
        &["only administrator"],
    );
}

#[test]
fn a_job_checks_a_policy_but_signs_only_with_a_signers_key() {
    let staged = Staged::with_providers("");
    staged
        .log_job_in("job", &staged.job_token(json!({}), ""))
        .ends(0);
    let policy = crate::common::example("shop.xml");
    staged
        .user("job", &format!("policy apply --dry-run {policy}"))
        .ends(0);
    let unsigned = staged.user("job", &format!("policy apply {policy}"));
    shows(&unsigned.ends(1).stderr, &["--signer-key"]);
    let key = staged.cluster.file("signer.key");
    staged
        .user(
            "job",
            &format!("policy apply {policy} --signer-key {}", key.display()),
        )
        .ends(0);
    shows(
        &staged.user("job", "policy history").ends(0).stdout,
        &["ci:repo:shop"],
    );
}

#[test]
fn revocation_closes_streams_and_stops_the_persons_tokens() {
    let staged = Staged::with_providers("");
    staged.log_in("bert", bert()).ends(0);
    staged
        .log_in("carl", json!({"sub": "u-18", "groups": "platform"}))
        .ends(0);
    staged.officer("pool create web --snids 100-199").ends(0);
    staged.user("bert", "pool token web").ends(0);
    let profile = Profile::load(&staged.file("bert/.config/dsi")).unwrap();
    let mut stream = staged.runtime.block_on(async {
        let mut client = AdminClient::new(profile.connect().await.unwrap());
        client
            .tail_audit(v1::TailAuditRequest::default())
            .await
            .unwrap()
            .into_inner()
    });
    let id = staged.officer("--json logins list").json()["logins"]
        .as_array()
        .unwrap()
        .iter()
        .find(|it| it["subject"] == "u-17")
        .unwrap()["id"]
        .clone();
    staged
        .user("carl", &format!("logins revoke {}", id.as_str().unwrap()))
        .ends(5);
    staged
        .officer(&format!("logins revoke {}", id.as_str().unwrap()))
        .ends(0);
    let end = staged
        .runtime
        .block_on(dsi_testing::within("the stream ends", stream.message()));
    shows(end.unwrap_err().message(), &["was revoked", "dsictl login"]);
    let state = || {
        staged.user("carl", "--json pool list").ends(0).json()["pools"][0]["tokens"][0]["state"]
            .clone()
    };
    assert_eq!(state(), "valid");
    staged
        .log_in("alias", changed(bert(), json!({"email": "b@example.com"})))
        .ends(0);
    staged
        .officer("logins revoke corp:bert@example.com")
        .ends(0);
    assert_eq!(state(), "revoked");
    staged.user("alias", "node list").ends(5);

    let token = staged
        .user("carl", "node join-token munster")
        .ends(0)
        .stdout;
    let token = JoinToken::read(&token, Joining::Node).unwrap();
    staged.user("carl", "pool token web").ends(0);
    staged.officer("provider remove corp").ends(0);
    staged.set_provider("corp", PEOPLE).ends(0);
    assert!(!staged.officer("pool list").stdout.contains("valid"));
    let (directory, options) = (
        Directory::new(&staged.file("node")),
        JoinOptions::at(&[[10, 9, 1, 1].into()]),
    );
    let joined = staged.runtime.block_on(join(&directory, &token, &options));
    shows(&joined.unwrap_err().to_string(), &["not valid"]);
    shows(
        &staged.officer("logins revoke corp:nobody").ends(1).stderr,
        &["logins list"],
    );
}

#[test]
fn a_login_expires_and_cannot_be_renewed() {
    let staged = Staged::with_providers("lifetime = '2h'");
    staged.log_in("bert", bert()).ends(0);
    let directory = staged.file("bert/.config/dsi");
    let profile = Profile::load(&directory).unwrap();
    let renewed = staged.runtime.block_on(async {
        let mut client = AdminClient::new(profile.connect().await.unwrap());
        client
            .renew_certificate(v1::RenewCertificateRequest {})
            .await
    });
    shows(renewed.unwrap_err().message(), &["cannot be renewed"]);

    // A certificate that was renewed offline does not prolong the login.
    ssd::ops::renew_administrator::renew_administrator(
        &staged.cluster.first.directory,
        &directory.join("admin.pem"),
    )
    .unwrap();
    staged.cluster.advance(Duration::from_secs(7100));
    staged.user("bert", "node list").ends(0);
    staged.cluster.advance(Duration::from_secs(101));
    shows(
        &staged.user("bert", "node list").ends(5).stderr,
        &["has expired", "dsictl login"],
    );
    shows(&staged.officer("logins list").stdout, &["no logins"]);

    let own = profile.credentials.own.unwrap();
    let ca = ssd::identity::ca::Ca::read(&staged.cluster.first.directory).unwrap();
    let (identity, hour) = (
        Identity::of_certificate(&own.certificate_der).unwrap(),
        Duration::from_secs(3600),
    );
    let request = own.key.signing_request("x").unwrap();
    let expired = ca.issuer().issue_client_by_request(
        &identity,
        "x",
        &request,
        SystemTime::now() - 2 * hour,
        hour,
    );
    Profile::keep_certificate(&directory, &expired.unwrap()).unwrap();
    shows(
        &staged.user("bert", "node list").ends(5).stderr,
        &["your login expired", "run `dsictl login`"],
    );
}

#[test]
fn withdrawing_a_grant_ends_its_logins_even_while_the_provider_is_down() {
    let staged = Staged::with_providers("");
    staged.log_in("bert", bert()).ends(0);
    staged
        .log_in("dora", json!({"sub": "u-19", "groups": ["audit"]}))
        .ends(0);
    staged.set(json!({"fault": "down"}));
    let ended = staged
        .set_provider("corp", &PEOPLE.replace("platform", "sre"))
        .ends(0);
    shows(&ended.stdout, &["corp:bert@example.com"]);
    staged.user("bert", "node list").ends(5);
    staged.user("dora", "node list").ends(0);
    shows(
        &staged.begin_login("bert", &[]).finish().ends(1).stderr,
        &["503"],
    );
    staged.officer("provider remove corp").ends(0);
    staged.user("dora", "node list").ends(5);
}

#[test]
fn the_device_flow_and_userinfo_work_only_where_they_are_enabled() {
    let staged = Staged::with_providers("");
    shows(
        &staged
            .begin_login("bert", &["--device"])
            .finish()
            .ends(1)
            .stderr,
        &["device_flow"],
    );
    let thin = json!({"sub": "u-17"});
    staged.set(json!({"userinfo": bert()}));
    shows(
        &staged.log_in("bert", thin.clone()).ends(5).stderr,
        &["groups is missing", "`userinfo`"],
    );

    staged
        .set_provider(
            "corp",
            &format!("device_flow = true\nuserinfo = true{PEOPLE}"),
        )
        .ends(0);
    let mut login = staged.begin_login("bert", &[]);
    assert!(login.word("https://").ends_with("ABCD"));
    staged.set(json!({"is_approved": true}));
    shows(&login.finish().ends(0).stdout, &["corp:bert@example.com"]);
    staged.set(json!({"userinfo": changed(bert(), json!({"sub": "u-18"}))}));
    shows(
        &staged.log_in("bert", thin).ends(5).stderr,
        &["another person"],
    );
}

#[test]
fn a_login_survives_a_change_of_leader_and_its_token_stays_spent() {
    let mut staged = Staged::with_providers("");
    let mut others = staged.grow();
    let token = staged.job_token(json!({}), "");
    staged.log_job_in("job", &token).ends(0);
    staged.set(json!({"person": bert()}));
    let mut login = staged.begin_login("bert", &[]);
    let page = login.word("https://");
    staged.site.stop_leader(&mut others);
    staged.order("browse", page.into());
    login.finish().ends(0);
    staged.user("bert", "node list").ends(0);
    staged.user("job", "node list").ends(0);
    shows(
        &staged.log_job_in("thief", &token).ends(5).stderr,
        &["already used"],
    );
}

#[test]
fn a_providers_file_is_read_as_editors_save_it() {
    let staged = Staged::start();
    let file = staged.file("ci.toml");
    let set = |bytes: &[u8]| {
        fs::write(&file, bytes).unwrap();
        staged.officer(&format!("provider set ci {}", file.display()))
    };
    let windows = format!("\u{feff}{}", JOBS.replace('\n', "\r\n"));
    set(windows.as_bytes()).ends(0);
    set(&Vec::from_iter(
        windows.encode_utf16().flat_map(u16::to_le_bytes),
    ))
    .ends(0);
    let misspelt = set(JOBS.replace("claims = {", "claim = {").as_bytes()).ends(1);
    shows(
        &misspelt.stderr,
        &["ci.toml", "line 7", "unknown field `claim`"],
    );
    shows(
        &staged.officer("provider list").stdout,
        &["jobs", "repository_id=4711"],
    );
}
