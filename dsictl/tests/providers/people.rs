// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A person logs in through the providers' own pages.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::{Child, ChildStdout, Command, Stdio},
    thread,
    time::Duration,
};

use dsi_testing::{block_until_ok, reserve};
use serde_json::json;

use crate::{
    browser::Browser,
    common::{
        Run,
        login::{Pending, Site},
        shows,
    },
    script, site,
};

/// Fills in a page as a person would, and presses its main button.
const FILL_IN: &str = r#"{
    const visible = (selector) => [...document.querySelectorAll(selector)].filter(it => it.checkVisibility() && !it.disabled);
    const type = (selector, text) => visible(selector).filter(it => !it.value).forEach(it => {
        Object.getOwnPropertyDescriptor(HTMLInputElement.prototype, 'value').set.call(it, text);
        it.dispatchEvent(new Event('input', { bubbles: true }));
    });
    type('[name=login], [name=username]', 'bert');
    type('[type=password]', 'password');
    type('[name=user_code], [placeholder=X1Y2-A3B4]', 'CODE');
    visible('[type=checkbox]').filter(it => !it.checked).forEach(it => it.click());
    const buttons = visible('button, [type=submit]');
    const named = (text) => buttons.find(it => text.test(it.innerText || it.value));
    (named(/^\s*(continue|sign-in|ok)\s*$/i) ?? named(/grant access/i))?.click();
    document.body.innerText
}"#;

/// A provider that ends when its standard input closes.
struct Provider {
    process: Child,
    lines: BufReader<ChildStdout>,
}

impl Provider {
    /// Waits until it is ready, and returns its issuer.
    fn ready(&mut self) -> String {
        let mut line = String::new();
        assert_ne!(
            self.lines.read_line(&mut line).unwrap(),
            0,
            "the provider has ended"
        );
        line.trim().to_owned()
    }

    fn change(&mut self, how: &str) {
        writeln!(self.process.stdin.as_mut().unwrap(), "{how}").unwrap();
        self.ready();
    }
}

/// Goes through the provider's pages in a new browser, until `dsictl` ends. `prompt` has their address, and may end in a code.
fn browse(mut login: Pending, prompt: &str) -> Run {
    let mut browser = Browser::start(1000, 800);
    browser.call(
        "Security.setIgnoreCertificateErrors",
        json!({"ignore": true}),
    );
    let words = Vec::from_iter(prompt.split(' '));
    browser.open(words[0]);
    let script = FILL_IN.replace("CODE", words[words.len() - 1]);
    block_until_ok("dsictl ends", || {
        thread::sleep(Duration::from_secs(1));
        let page = browser.try_eval(&script);
        login.0.0.try_wait().unwrap().ok_or(page)
    });
    login.finish()
}

fn log_in(site: &Site, options: &[&str]) -> Run {
    let mut login = site.begin_login("bert", options);
    let prompt = login.word("https://");
    browse(login, &prompt)
}

fn logs_in_with(mut command: Command, settings: &str) {
    let mut site = site();
    command
        .current_dir(site.file(""))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut process = command.spawn().unwrap();
    let lines = BufReader::new(process.stdout.take().unwrap());
    let mut provider = Provider { process, lines };
    let settings = format!(
        "issuer = '{}'\nclient_id = 'dsi'\ndevice_flow = true\n{settings}
         [[grant]]\nroles = ['operate']\nclaims = {{ groups = 'platform' }}
         [[grant]]\nroles = ['read']\nclaims = {{ groups = 'staff' }}",
        provider.ready()
    );
    site.set_provider("corp", &settings).ends(0);
    let mut others = site.grow();
    for flow in ["--no-browser", "--device"] {
        shows(
            &log_in(&site, &[flow]).ends(0).stdout,
            &["corp:bert@example.com", "operate"],
        );
        site.user("bert", "pool create web --snids 100-199").ends(0);
    }

    provider.change("rotate");
    log_in(&site, &["--no-browser"]).ends(0);

    provider.change("lose-group");
    let mut login = site.begin_login("bert", &["--no-browser"]);
    let prompt = login.word("https://");
    site.stop_leader(&mut others);
    browse(login, &prompt).ends(0);
    site.user("bert", "pool list").ends(0);
    site.user("bert", "pool remove web").ends(5);

    drop(provider.process.stdin.take());
    provider.process.wait().unwrap();
    shows(
        &site.begin_login("bert", &[]).finish().ends(1).stderr,
        &["cannot fetch"],
    );
    site.officer("logins revoke corp:bert@example.com").ends(0);
    site.user("bert", "pool list").ends(5);
}

fn beside(name: &str) -> String {
    format!("{}/tests/providers/{name}", env!("CARGO_MANIFEST_DIR"))
}

#[test]
fn oidc_provider() {
    let ((_port, address), mut node) = (reserve(), script("tools/oidc-provider"));
    node.arg(beside("oidc-provider.cjs"))
        .arg(address.port().to_string());
    logs_in_with(node, "scopes = ['email', 'groups']\nuserinfo = true");
}

#[test]
fn glewlwyd() {
    let ((_port, address), (_other, back)) = (reserve(), reserve());
    let mut python = Command::new("/usr/bin/python3");
    python
        .arg(beside("glewlwyd.py"))
        .args([address, back].map(|it| it.port().to_string()));
    let settings = format!(
        "scopes = ['openid']\nclient_secret = 'public'\nredirect_uri = 'http://localhost:{}/back'",
        back.port()
    );
    logs_in_with(python, &settings);
}
