// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Drives headless Chromium with the DevTools protocol, over a pipe.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    path::Path,
    process::{Child, Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use dsi_testing::{DEADLINE, block_until_ok};
use serde_json::{Value, json};

const FLAGS: &[&str] = &[
    "--headless",
    "--remote-debugging-pipe",
    // Chromium's sandbox refuses to run as root, and the browser loads only our page.
    "--no-sandbox",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--disable-extensions",
    "--no-first-run",
    "--password-store=basic",
    "--disable-hang-monitor",
    "--disable-lcd-text",
    // The browser must contact nothing but the page.
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
];

/// A browser with one tab.
pub struct Browser {
    process: Child,
    messages: mpsc::Receiver<Value>,
    directory: tempfile::TempDir,
    session: Option<Value>,
    calls: u64,
    events: Vec<Value>,
}

impl Browser {
    pub fn start(width: u32, height: u32) -> Self {
        let directory = tempfile::tempdir().unwrap();
        // The DevTools protocol uses file descriptors 3 and 4.
        let mut process = Command::new("sh")
            .args([
                "-c",
                r#"exec chromium "$@" 3<&0 4>&1 </dev/null >"$HOME/log" 2>&1"#,
                "sh",
            ])
            .args(FLAGS)
            .arg(format!(
                "--user-data-dir={}/profile",
                directory.path().display()
            ))
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap())
            .envs([("HOME", directory.path()), ("TMPDIR", directory.path())])
            .envs(["SESSION", "SYSTEM"].map(|bus| (format!("DBUS_{bus}_BUS_ADDRESS"), "disabled:")))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = BufReader::new(process.stdout.take().unwrap());
        let (sender, messages) = mpsc::channel();
        thread::spawn(move || {
            let texts = output.split(0).map_while(Result::ok);
            texts
                .map_while(|text| serde_json::from_slice(&text).ok())
                .try_for_each(|message| sender.send(message))
        });
        let mut browser = Self {
            process,
            messages,
            directory,
            session: None,
            calls: 0,
            events: Vec::new(),
        };
        browser.new_tab(width, height);
        browser
    }

    /// Opens another tab, which later calls refer to.
    pub fn new_tab(&mut self, width: u32, height: u32) {
        self.session = None;
        let target = self.call("Target.createTarget", json!({ "url": "about:blank" }));
        let attach = json!({ "targetId": target["targetId"], "flatten": true });
        self.session = Some(self.call("Target.attachToTarget", attach)["sessionId"].take());
        for domain in ["Log", "Network", "Runtime"] {
            self.call(&format!("{domain}.enable"), json!({}));
        }
        self.resize(width, height);
    }

    pub fn resize(&mut self, width: u32, height: u32) {
        let size =
            json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", size);
    }

    #[track_caller]
    pub fn call(&mut self, method: &str, params: Value) -> Value {
        let mut answer = self.try_call(method, params);
        assert!(answer["error"].is_null(), "{method}: {answer}");
        answer["result"].take()
    }

    fn try_call(&mut self, method: &str, params: Value) -> Value {
        self.calls += 1;
        let mut request = json!({ "id": self.calls, "method": method, "params": params });
        if let Some(session) = &self.session {
            request["sessionId"] = session.clone();
        }
        // If Chromium has ended, its log is shown below.
        let input = self.process.stdin.as_mut().unwrap();
        let _ = input.write_all(format!("{request}\0").as_bytes());
        loop {
            let message = self
                .messages
                .recv_timeout(DEADLINE)
                .unwrap_or_else(|error| {
                    let log = fs::read_to_string(self.directory.path().join("log"));
                    panic!("{method}: {error}; `make setup` installs Chromium; its log: {log:?}")
                });
            if message["id"] == self.calls {
                return message;
            }
            self.events.push(message);
        }
    }

    pub fn open(&mut self, url: &str) {
        self.call("Page.navigate", json!({ "url": url }));
    }

    pub fn try_eval(&mut self, script: &str) -> Value {
        let params = json!({ "expression": script, "returnByValue": true, "awaitPromise": true });
        self.try_call("Runtime.evaluate", params)["result"].take()
    }

    /// The value of a JavaScript expression.
    #[track_caller]
    pub fn eval(&mut self, script: &str) -> Value {
        let mut result = self.try_eval(script);
        assert!(
            result.is_object() && result["exceptionDetails"].is_null(),
            "{script}: {result}"
        );
        result["result"]["value"].take()
    }

    /// The value of a JavaScript expression in which `cy` is the page's flow map.
    #[track_caller]
    pub fn map(&mut self, script: &str) -> Value {
        self.eval(&format!("import('/map.js').then(({{ cy }}) => {script})"))
    }

    /// Waits until an element is visible and its text contains all of `expected`, and returns the text.
    #[track_caller]
    pub fn shows(&mut self, selector: &str, expected: &[&str]) -> String {
        let script = format!(
            "[...document.querySelectorAll({selector:?})].filter(it => it.checkVisibility()).map(it => it.innerText).join()"
        );
        block_until_ok(&format!("{selector} shows {expected:?}"), || {
            let result = self.try_eval(&script);
            let text = result["result"]["value"].as_str().unwrap_or_default();
            if expected.iter().all(|part| text.contains(part)) {
                return Ok(text.to_owned());
            }
            let errors = self.errors();
            assert!(errors.is_empty(), "{selector}: {text}\n{errors:?}");
            Err(text.to_owned())
        })
    }

    #[track_caller]
    pub fn click(&mut self, selector: &str) {
        self.eval(&format!("document.querySelector({selector:?}).click()"));
    }

    /// Clicks where the middle of a zone or an edge is drawn. It is one script, so that nothing moves meanwhile.
    #[track_caller]
    pub fn click_on_map(&mut self, id: &str) {
        self.settle();
        self.map(&format!(
            "{{ const it = cy.resize().$id({id:?}), box = cy.container().getBoundingClientRect();
                const {{ x, y }} = it.isNode() ? it.renderedPosition() : it.renderedMidpoint();
                const at = {{ clientX: box.x + x, clientY: box.y + y, bubbles: true }};
                for (const type of ['mousedown', 'mouseup'])
                    cy.container().querySelector('canvas').dispatchEvent(new MouseEvent(type, at)); }}"
        ));
    }

    /// Types into a field, and presses Enter.
    pub fn enter(&mut self, selector: &str, text: &str) {
        self.eval(&format!("document.querySelector({selector:?}).focus()"));
        self.call("Input.insertText", json!({ "text": text }));
        self.call(
            "Input.dispatchKeyEvent",
            json!({ "type": "keyDown", "key": "Enter" }),
        );
    }

    /// Waits until pending changes are drawn.
    fn settle(&mut self) {
        self.eval("new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done)))");
    }

    /// Saves `NAME.png` in the target directory's `tmp/`.
    pub fn screenshot(&mut self, name: &str) {
        self.settle();
        let image = self.call("Page.captureScreenshot", json!({}));
        let image = BASE64_STANDARD.decode(image["data"].as_str().unwrap());
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}.png"));
        fs::write(path, image.unwrap()).unwrap();
    }

    /// Uncaught exceptions, console output, and violations of the Content-Security-Policy.
    fn errors(&self) -> Vec<&Value> {
        let is_error = |event: &&Value| match event["method"].as_str() {
            Some("Runtime.exceptionThrown" | "Runtime.consoleAPICalled") => true,
            Some("Log.entryAdded") => event["params"]["entry"]["source"] == "security",
            _ => false,
        };
        self.events.iter().filter(is_error).collect()
    }

    /// Requires that the page had no error, and has requested nothing from another origin.
    #[track_caller]
    pub fn assert_clean(&self, origin: &str) {
        assert!(self.errors().is_empty(), "{:?}", self.errors());
        let urls: Vec<&str> = self
            .events
            .iter()
            .filter_map(|event| event["params"]["request"]["url"].as_str())
            .collect();
        // Chromium's own form controls use `data:` images.
        let is_local = |url: &&str| url.starts_with(origin) || url.starts_with("data:");
        assert!(!urls.is_empty() && urls.iter().all(is_local), "{urls:?}");
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Chromium ends with all its processes when the pipe closes.
        drop(self.process.stdin.take());
        while self.messages.recv_timeout(Duration::from_secs(30)).is_ok() {}
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
