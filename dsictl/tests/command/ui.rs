// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl ui` against a real server: its access control over HTTP, and its page in headless Chromium.

pub mod browser;
mod clusters;

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpStream,
    path::Path,
    process::Stdio,
};

use dsi_testing::{Cluster, Killed};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use self::browser::Browser;
use crate::common::{command, world::World};

/// A running `dsictl ui`.
pub struct Ui {
    _process: Killed,
    pub url: String,
    address: String,
    token: String,
}

impl Ui {
    fn start(cluster: &Cluster) -> Self {
        Self::with_profile(&cluster.profile_directory)
    }

    pub fn with_profile(profile: &Path) -> Self {
        let mut process = command(&["--json", "ui"])
            .env("DSI_PROFILE", profile)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let line = BufReader::new(process.stdout.take().unwrap())
            .lines()
            .next();
        let started: Value = serde_json::from_str(&line.unwrap().unwrap()).unwrap();
        let url = started["url"].as_str().unwrap();
        let (address, token) = url["http://".len()..].split_once("/#token=").unwrap();
        Self {
            _process: Killed(process),
            url: url.to_owned(),
            address: address.to_owned(),
            token: token.to_owned(),
        }
    }

    /// The status, head and body of the response to a request line such as `GET /`.
    fn request(&self, line: &str, host: &str, credential: &str) -> (u16, String, String) {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        let authorization = match credential {
            "" => String::new(),
            _ => format!("Authorization: Bearer {credential}\r\n"),
        };
        let request =
            format!("{line} HTTP/1.1\r\nHost: {host}\r\n{authorization}Connection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (
            head[9..12].parse().unwrap(),
            head.to_owned(),
            body.to_owned(),
        )
    }

    pub fn origin(&self) -> String {
        format!("http://{}/", self.address)
    }
}

pub fn refresh(browser: &mut Browser) {
    browser.eval("import('/app.js').then(app => app.refresh())");
}

/// Requires that no zone with its label overlaps another or is out of sight. Returns the number of zones, and the size of
/// their text on the screen.
#[track_caller]
fn legible_zones(browser: &mut Browser) -> (u64, f64) {
    let found = browser.map(
        "{ const boxes = cy.nodes().map(node => ({ label: node.data('label'), ...node.renderedBoundingBox() }));
           const overlap = (a, b) => a !== b && a.x1 < b.x2 && b.x1 < a.x2 && a.y1 < b.y2 && b.y1 < a.y2;
           const isHidden = a => a.x1 < 0 || a.y1 < 0 || a.x2 > cy.width() || a.y2 > cy.height();
           const bad = boxes.filter(a => !a.label || isHidden(a) || boxes.some(b => overlap(a, b)));
           return [bad, boxes.length, cy.nodes()[0].numericStyle('font-size') * cy.zoom()]; }",
    );
    assert_eq!(found[0], json!([]));
    (found[1].as_u64().unwrap(), found[2].as_f64().unwrap())
}

#[test]
fn data_needs_the_session_of_a_token_that_works_once() {
    let world = World::start();
    let ui = Ui::start(&world.cluster);
    assert!(ui.address.starts_with("127.0.0.1:"), "{}", ui.url);
    let (host, token) = (ui.address.as_str(), ui.token.as_str());
    let query = |text: &str| {
        format!(
            "GET /api/query/{}",
            utf8_percent_encode(text, NON_ALPHANUMERIC)
        )
    };
    let overview = &query(r#"{"overview":{"seconds":60}}"#);
    let status = |line: &str, host: &str, credential: &str| ui.request(line, host, credential).0;

    // None of these requests spends the page's one-time token.
    assert_eq!(status("GET /api/session", host, ""), 401);
    assert_eq!(status("GET /api/session", host, &token[1..]), 401);
    assert_eq!(status("GET /api/session", "rebound.example", token), 403);
    assert_eq!(status("HEAD /api/session", host, token), 405);
    assert_eq!(status(overview, host, token), 401);

    let (code, head, body) = ui.request("GET /api/session", host, token);
    assert_eq!(code, 200);
    assert!(!head.contains("set-cookie"), "{head}");
    let session: Value = serde_json::from_str(&body).unwrap();
    let secret = session["secret"].as_str().unwrap();
    assert_eq!(status("GET /api/session", host, token), 401);
    assert_eq!(status("GET /api/session", host, secret), 401);

    assert_eq!(status(overview, host, ""), 401);
    assert_eq!(status(&overview.replace("GET", "POST"), host, secret), 405);
    for foreign in [
        "rebound.example:80",
        "127.0.0.1.example",
        "localhost.example",
        "",
    ] {
        assert_eq!(status(overview, foreign, secret), 403, "{foreign}");
        assert_eq!(status("GET /", foreign, secret), 403, "{foreign}");
    }
    // An SSH tunnel may use another port.
    for own in [host, "localhost:8000", "[::1]:8000"] {
        let (code, _, body) = ui.request(overview, own, secret);
        assert!(
            code == 200 && body.contains(r#""cluster":"telecom""#),
            "{own}: {body}"
        );
    }
    let (code, _, body) = ui.request(&query(r#"{"flows":{"colour":1}}"#), host, secret);
    assert!(code == 400 && body.contains("colour"), "{body}");
    let (code, head, _) = ui.request("GET /", host, "");
    assert!(
        code == 200 && head.contains("content-security-policy: default-src 'none';"),
        "{head}"
    );

    let port = host.rsplit(':').next().unwrap();
    let second = world.dsictl(&["ui", "--port", port]).ends(1);
    assert!(second.stderr.contains("--port"), "{second:?}");
}

#[test]
fn page_explains_flows_and_keeps_untrusted_text_as_text() {
    const MARKUP: &str = "<img src=x onerror=\"alert('x')\"> & </td><script>alert(1)</script>";
    let mut shop = clusters::shop();
    let client = ("recommendation", "python3", "/usr/bin/python3.11");
    shop.report_denial(
        1,
        [client, ("redis", "redis-server", "/usr/bin/redis-server")],
    );
    shop.raise_alarm(&format!("{MARKUP}\nalarm"));
    let ui = Ui::start(&shop.world.cluster);
    let mut browser = Browser::start(1440, 860);
    browser.open(&ui.url);
    browser.shows("#shown", &["13 zones · 20 edges"]);
    assert_eq!(browser.eval("location.href"), ui.origin());
    assert_eq!(legible_zones(&mut browser).0, 14);
    browser.shows("#gaps", &["The history is incomplete before"]);
    // Colour is not all that marks a denial.
    let styles = "[...new Set(cy.edges().map(it => `${it.data('edge').verdict} ${it.style('line-style')} ${it.style('label').includes('✕')}`))].sort()";
    assert_eq!(
        browser.map(styles),
        json!(["allowed solid false", "denied dashed true"])
    );
    browser.screenshot("ui-overview");

    browser.click_on_map("denied zone-18 zone-20");
    let proposed = r#"<allow from="recommendation" to="redis" tcp="6379"/>"#;
    browser.shows(
        "#details",
        &[
            "recommendation → redis",
            "27 flows",
            "No rule allows it",
            proposed,
        ],
    );
    browser.shows(".event", &["From python3", "To redis-server"]);
    browser.screenshot("ui");
    browser.click_on_map("zone-11");
    browser.shows(
        "#details",
        &[
            "Access to files: strict",
            "frontend → ads · tcp/9555",
            "9,120 flows",
            "ads → outside · tcp/443",
            "203.0.113.7",
        ],
    );
    browser.click("#details .row");
    browser.shows(
        ".explanation",
        &[r#"<allow from="ads" to="203.0.113.7" tcp="443"/>"#],
    );

    // The rules move down a line in policy version 2, but version 1 has decided the flows. The server refuses a line
    // break in the comment, but not in the version label.
    shop.apply("\n version_label='&lt;u>one&#10;two&lt;/u>'", MARKUP);
    let program = format!("{MARKUP}\nprogram");
    shop.report_denial(
        2,
        [
            ("frontend", "<b>\"a'\nb</b>", &program),
            ("payment", "<i>server</i>", ""),
        ],
    );
    refresh(&mut browser);
    browser.click_on_map("allowed zone-10 zone-11");
    let rule = r#"<allow from="frontend" to="ads" tcp="9555"/>"#;
    browser.shows(
        ".explanation",
        &["Policy 1, line 16", rule, "version 2, allows it"],
    );
    browser.click_on_map("denied zone-10 zone-16");
    let rule = r#"<deny from="frontend" to="payment" comment="Only checkout handles cards"/>"#;
    browser.shows(
        ".explanation",
        &[
            "A rule of the policy denies it",
            "Policy 1, line 14",
            rule,
            "version 2, denies it",
        ],
    );
    browser.shows(
        ".event",
        &[
            "From <b>\"a'",
            "b</b> (PID 810)",
            "To <i>server</i>",
            "container <i>server</i>, image nginx:1",
            MARKUP,
        ],
    );
    browser.click("#theme");
    browser.screenshot("ui-dark");
    browser.click("#theme");

    for (view, expected) in [
        ("nodes", &["edge-1", "app-1", "data-1", "Connected"][..]),
        ("alarms", &["High", "sql-injection", "frontend", MARKUP]),
        (
            "policies",
            &[
                "Separate the shop's services",
                "Active",
                MARKUP,
                "<u>one\ntwo</u>",
            ],
        ),
    ] {
        browser.click(&format!("[data-view={view}]"));
        browser.shows(&format!("#view-{view} tbody"), expected);
        browser.screenshot(&format!("ui-{view}"));
    }
    let injected = "document.querySelectorAll('main img, main script, .text *').length";
    assert_eq!(browser.eval(injected), 0);

    // The periodic refresh adds edges and zones, and keeps the viewport, the other zones' places and the selection.
    browser.click("[data-view=map]");
    browser.click("#zoom-in");
    let view = "[cy.zoom(), cy.pan(), cy.nodes().slice(0, 14).map(it => [it.id(), it.position()])]";
    let before = browser.map(view);
    shop.report_more();
    browser.shows("#shown", &["22 edges"]);
    browser.shows(
        "#gaps",
        &["1,234 flows could not be recorded: 1,234 on edge-1"],
    );
    browser.shows(".explanation", &["Policy 1, line 14"]);
    assert_eq!(browser.map(view), before);

    // The page keeps showing the last data while the server is down, and recovers by itself.
    shop.world.restart(|_| {
        refresh(&mut browser);
        browser.shows(
            "#problems",
            &["The security server is unreachable", "systemctl status ssd"],
        );
        assert_eq!(browser.map(view), before);
        browser.screenshot("ui-unreachable");
    });
    refresh(&mut browser);
    browser.shows("#nodes-count", &["0/3"]);
    assert!(!browser.shows("#problems", &[]).contains("unreachable"));
    browser.click("#fit");
    assert_eq!(legible_zones(&mut browser).0, 16);
    browser.click_on_map("zone-null");
    browser.shows("#details", &["outside → no socket · tcp/23", "Closed port"]);
    browser.click("#details .row");
    browser.shows(".explanation", &["No socket listens on this port"]);
    browser.eval("period.value = 21600; period.dispatchEvent(new Event('change'))");
    browser.shows("#shown", &["23 edges"]);

    // The page's session survives a reload, and another browser tab gets no session.
    browser.eval("document.body.id = 'old'");
    browser.open(&ui.origin());
    browser.shows("body:not(#old) #cluster", &["telecom"]);
    for (url, reason) in [(&ui.url, "already been used"), (&ui.origin(), "no session")] {
        browser.new_tab(800, 600);
        browser.open(url);
        assert!(
            !browser
                .shows("body", &["locked", reason])
                .contains("telecom")
        );
    }
    browser.assert_clean(&ui.origin());
}

#[test]
fn map_of_200_zones_is_legible() {
    let company = clusters::company();
    let ui = Ui::start(&company.world.cluster);
    let mut browser = Browser::start(1920, 1080);
    browser.open(&ui.url);
    browser.shows("#shown", &["200 zones · 358 edges"]);
    browser.screenshot("ui-200-zones");
    let (zones, text_size) = legible_zones(&mut browser);
    assert!(
        zones == 200 && text_size >= 11.0,
        "{zones} zones, {text_size} px"
    );

    browser.enter("#search", "Ledger-API");
    browser.shows("#details", &["ledger-api → ledger-db · tcp/5432"]);
    browser.screenshot("ui-200-zones-selected");
    browser.click("#details .actions button");
    browser.shows("#shown", &["10 zones · 9 edges"]);
    assert_eq!(legible_zones(&mut browser).0, 10);
    browser.screenshot("ui-200-zones-focus");

    browser.click("#unfocus");
    browser.click_on_map("zone-10");
    browser.eval("document.querySelector('#map').dispatchEvent(new MouseEvent('dblclick'))");
    browser.shows("#toolbar", &["Neighbours of ads-web", "4 zones · 3 edges"]);

    browser.click("#unfocus");
    browser.click("#denied-only");
    browser.shows("#shown", &["12 zones · 6 edges"]);
    assert_eq!(legible_zones(&mut browser).0, 12);

    let origin = ui.origin();
    drop(ui);
    refresh(&mut browser);
    browser.shows("#problems", &["dsictl is unreachable"]);
    browser.assert_clean(&origin);
}
