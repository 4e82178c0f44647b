// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Settings that do not fit DSI's client at the provider, and providers with rules of their own.

use std::net::TcpListener;

use serde_json::json;

use super::{JOBS, PEOPLE, Staged, bert};
use crate::common::{Run, shows};

impl Staged {
    fn set_corp(&self, more: &str) -> Run {
        self.set_provider("corp", &format!("{more}{PEOPLE}"))
    }

    fn log_in_by_device(&self, options: &[&str]) -> Run {
        let mut login = self.begin_login("bert", options);
        assert!(login.word("https://").ends_with("ABCD"));
        login.finish()
    }
}

#[test]
fn the_manuals_first_provider_needs_only_standard_scopes_and_its_exact_redirect_uri() {
    let manual = include_str!("../../../../docs/operate/logins.md");
    let (steps, rest) = manual.split_once("```toml").unwrap();
    let (example, _) = rest.split_once("```").unwrap();
    let registered = steps.split('`').find(|text| text.starts_with("http://"));
    let staged = Staged::start();
    let scopes = ["openid", "email", "profile"];
    staged.set(json!({"client": {"redirect_uri": registered.unwrap(), "scopes": scopes}}));
    let example = example.replace("id.example.com", "id.example.test");
    staged.set_provider("corp", &example).ends(0);
}

#[test]
fn provider_set_names_what_the_provider_refuses() {
    let staged = Staged::start();
    let default = "http://127.0.0.1:8250/callback";
    for (client, more, text) in [
        (
            json!({"redirect_uri": "http://127.0.0.1/callback"}),
            "",
            default,
        ),
        (
            json!({"scopes": ["openid", "email"]}),
            "scopes = ['email', 'groups']",
            "allow the scopes `openid email groups`",
        ),
        (
            json!({"page": [403, "Callback URL mismatch."]}),
            "",
            default,
        ),
        (json!({"secret": "s"}), "", "set `client_secret`"),
        (
            json!({"secret": "s"}),
            "client_secret = 't'",
            "takes this `client_secret`",
        ),
        (
            json!({"device_error": "unauthorized_client"}),
            "device_flow = true",
            "may use the device flow",
        ),
    ] {
        staged.set(json!({ "client": client }));
        shows(&staged.set_corp(more).ends(1).stderr, &[text]);
    }
    shows(&staged.officer("provider list").stdout, &["no providers"]);
    let client =
        json!({"redirect_uri": default, "scopes": ["openid", "email", "profile"], "secret": "s"});
    staged.set(json!({ "client": client }));
    staged.set_corp("client_secret = 's'").ends(0);
}

#[test]
fn a_login_page_that_only_a_browser_gets_is_no_refusal() {
    let staged = Staged::start();
    staged.set(json!({"client": {"page": [400, "No certificate was sent"]}}));
    staged.set_corp("").ends(0);
    staged.log_in("bert", bert()).ends(0);
    let firewall = json!([403, "Blocked: /authorization?client_id=dsi&redirect_uri="]);
    staged.set(json!({"client": {"page": firewall}}));
    staged.log_in("bert", bert()).ends(0);
}

#[test]
fn a_missing_secret_is_recognised_in_each_providers_words() {
    let staged = Staged::with_providers("");
    // Auth0, Google and Keycloak.
    for (status, error, description) in [
        (401, "access_denied", "Unauthorized"),
        (400, "invalid_request", "client_secret is missing."),
        (401, "unauthorized_client", "Invalid client credentials"),
    ] {
        let reply = json!({"error": error, "error_description": description});
        staged.set(json!({"client": {"secret": "s", "secret_error": [status, reply]}}));
        let set = staged.set_provider("other", PEOPLE);
        for run in [set, staged.log_in("bert", bert())] {
            shows(&run.ends(1).stderr, &[error, "set `client_secret`"]);
        }
    }
    staged.set_corp("client_secret = 's'").ends(0);
    staged.log_in("bert", bert()).ends(0);
}

#[test]
fn giteas_error_for_an_unknown_code_is_no_refusal_of_the_client() {
    let staged = Staged::start();
    let reply =
        json!({"error": "unauthorized_client", "error_description": "client is not authorized"});
    staged.set(json!({"client": {"code_error": reply}}));
    staged.set_corp("").ends(0);
    staged.log_in("bert", bert()).ends(0);
}

#[test]
fn a_failed_login_says_what_to_change_at_the_provider() {
    let staged = Staged::with_providers("");
    let denied = staged.log_in("bert", json!({"error": "access_denied"}));
    shows(
        &denied.ends(1).stderr,
        &["give you access to the client `dsi`"],
    );
    staged.set(json!({"client": {"secret": "s"}}));
    shows(
        &staged.log_in("bert", bert()).ends(1).stderr,
        &["set `client_secret`"],
    );
    staged.set(json!({"client": {"redirect_uri": "http://127.0.0.1/callback"}}));
    let unregistered = staged.begin_login("bert", &[]).finish().ends(1);
    shows(
        &unregistered.stderr,
        &["has the redirect URI http://127.0.0.1:"],
    );
    staged.set(json!({"client": {}}));
    staged.log_in("bert", bert()).ends(0);
}

#[test]
fn only_the_default_port_is_replaced_while_it_is_in_use() {
    let staged = Staged::with_providers("");
    staged.set(json!({"person": bert()}));
    let mut first = staged.begin_login("bert", &[]);
    let first_page = first.word("https://");
    // The first login has the default port now, unless another test has.
    staged.log_in("carl", bert()).ends(0);
    staged.order("browse", first_page.into());
    first.finish().ends(0);

    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    staged
        .set_corp(&format!("redirect_uri = 'http://{address}/back'"))
        .ends(0);
    shows(
        &staged.begin_login("bert", &[]).finish().ends(1).stderr,
        &["`redirect_uri`"],
    );
}

#[test]
fn entra_needs_its_second_version_and_has_no_scope_for_groups() {
    let staged = Staged::start();
    let second = "https://login.microsoftonline.com/tenant/v2.0";
    let first = "https://sts.windows.net/tenant/";
    let set = |issuer: &str, settings: &str| {
        staged.set_provider("corp", &settings.replace("https://id.example.test", issuer))
    };
    for issuer in ["https://login.microsoftonline.com/tenant", first] {
        shows(
            &set(issuer, PEOPLE).ends(1).stderr,
            &[&format!("`{second}`")],
        );
    }
    set(first, JOBS).ends(0);
    let refused = set(second, &format!("scopes = ['email', 'groups']{PEOPLE}"));
    shows(&refused.ends(1).stderr, &["no scope `groups`"]);
    set(second, &format!("scopes = ['email', 'User.Read']{PEOPLE}")).ends(0);
}

#[test]
fn a_google_client_with_the_device_flow_uses_no_other() {
    let staged = Staged::start();
    let settings = "issuer = 'https://accounts.google.com'\nclient_id = 'dsi'\nclient_secret = 's'\ndevice_flow = true
                    [[grant]]\nroles = ['read']\nclaims = { sub = 'u-17' }";
    staged.set(json!({"client": {"secret": "s", "device_error": "invalid_client"}}));
    shows(
        &staged.set_provider("corp", settings).ends(1).stderr,
        &["Limited Input"],
    );
    let client = json!({"secret": "s", "method": "form", "redirect_uri": "none"});
    staged.set(json!({"client": client, "person": bert(), "is_approved": true}));
    staged.set_provider("corp", settings).ends(0);
    staged.log_in_by_device(&["--no-browser"]).ends(0);
}

#[test]
fn the_device_flow_sends_the_secret_where_the_provider_reads_it() {
    let staged = Staged::with_providers("client_secret = 's'\ndevice_flow = true");
    staged.set(json!({"person": bert(), "is_approved": true}));
    for client in [
        json!({"secret": "s"}),
        json!({"secret": "s", "method": "basic"}),
    ] {
        staged.set(json!({ "client": client }));
        staged.log_in_by_device(&["--device"]).ends(0);
    }
    staged.set(json!({"client": {"secret": "other"}}));
    let refused = staged.begin_login("bert", &["--device"]).finish();
    shows(&refused.ends(1).stderr, &["takes this `client_secret`"]);
}
