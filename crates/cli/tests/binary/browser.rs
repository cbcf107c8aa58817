//! A headless Chromium, driven by the DevTools protocol over a pipe.

use std::process::Stdio;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::support::{Place, in_time, not_tested};

/// One tab. An uncaught exception in its page fails the test.
pub(crate) struct Browser {
    process: Child,
    commands: ChildStdin,
    answers: BufReader<ChildStdout>,
    session: Option<String>,
    sent: u64,
}

impl Browser {
    /// `None` if this machine has no Chromium, which is reported.
    pub(crate) async fn start(place: &Place) -> Option<Self> {
        // Chromium reads commands from descriptor 3, and answers on descriptor 4.
        let mut command = place.command(&["sh", "-c", r#"exec "$0" "$@" 3<&0 4>&1 </dev/null >&2"#]);
        command
            .arg(chromium().await?)
            .arg(format!("--user-data-dir={}", place.path().join("browser").display()));
        command.args(["--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-sync"]);
        command.args([
            "--disable-background-networking",
            "--disable-component-update",
            "--remote-debugging-pipe",
        ]);
        // It does not start as root otherwise. For everybody else its sandbox stays.
        command
            .args(rustix::process::geteuid().is_root().then_some("--no-sandbox"))
            .arg("--no-startup-window");
        let mut process =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let (commands, answers) = (process.stdin.take()?, BufReader::new(process.stdout.take()?));
        let mut browser = Self { process, commands, answers, session: None, sent: 0 };
        let tab = browser.send("Target.createTarget", json!({"url": "about:blank"})).await;
        let tab = json!({"targetId": tab["result"]["targetId"], "flatten": true});
        let session = browser.send("Target.attachToTarget", tab).await;
        browser.session = Some(session["result"]["sessionId"].as_str().unwrap().to_owned());
        browser.send("Runtime.enable", json!({})).await;
        Some(browser)
    }

    pub(crate) async fn open(&mut self, url: &str) {
        self.send("Page.navigate", json!({"url": url})).await;
    }

    /// Returns when the new document has replaced the old one.
    pub(crate) async fn reload(&mut self) {
        self.run("window.isOld = true").await;
        self.send("Page.reload", json!({})).await;
        self.until("!window.isOld").await;
    }

    /// The value of a JavaScript expression.
    pub(crate) async fn run(&mut self, expression: &str) -> Value {
        let answer = self.evaluate(expression).await;
        let has_failed = answer["error"].is_object() || answer["result"]["exceptionDetails"].is_object();
        assert!(!has_failed, "{expression}: {answer}");
        answer["result"]["result"]["value"].clone()
    }

    /// Waits until the visible text has all these parts, and returns it. White space is collapsed.
    pub(crate) async fn shows(&mut self, parts: &[&str]) -> String {
        let text =
            self.until(&format!("{}.every(part => {TEXT}.includes(part)) && {TEXT}", json!(parts))).await;
        text.as_str().unwrap().to_owned()
    }

    /// Clicks the visible link or button with this text, as soon as there is one.
    pub(crate) async fn click(&mut self, text: &str) {
        self.until(&format!("{IS_IDLE} && ({}.click(), true)", control(text))).await;
    }

    /// Clicks it with the mouse. `nth` is 2 for the second half of a double click.
    pub(crate) async fn press(&mut self, text: &str, nth: u8) {
        let place =
            self.until(&format!("{IS_IDLE} && {}.getBoundingClientRect().toJSON()", control(text))).await;
        let [x, y] = ["x", "y"].map(|axis| place[axis].as_f64().unwrap() + 5.0);
        for event in ["mousePressed", "mouseReleased"] {
            let event = json!({"type": event, "x": x, "y": y, "button": "left", "clickCount": nth});
            self.send("Input.dispatchMouseEvent", event).await;
        }
    }

    /// Replaces the text of the input that a CSS selector names, as the keyboard does.
    pub(crate) async fn type_in(&mut self, selector: &str, text: &str) {
        let input = format!("document.querySelector({})", json!(selector));
        self.until(&format!("({input}.focus(), {input}.select(), document.activeElement === {input})")).await;
        self.send("Input.insertText", json!({"text": text})).await;
    }

    /// Waits until the page has got this many further answers from a path.
    pub(crate) async fn polls(&mut self, path: &str, count: usize) {
        self.run("performance.clearResourceTimings()").await;
        let is_answer = format!("({{ name }}) => new URL(name).pathname === {}", json!(path));
        self.until(&format!(
            "performance.getEntriesByType('resource').filter({is_answer}).length >= {count}"
        ))
        .await;
    }

    /// Sets the input that a CSS selector names, and submits its form.
    pub(crate) async fn submit(&mut self, selector: &str, value: &str) {
        let input = format!("document.querySelector({})", json!(selector));
        self.until(&format!(
            "{IS_IDLE} && ({input}.value = {}, {input}.form.requestSubmit(), true)",
            json!(value)
        ))
        .await;
    }

    /// Ends the browser before its folder is deleted.
    pub(crate) async fn close(mut self) {
        drop(self.commands);
        in_time(self.process.wait()).await.unwrap();
    }

    /// Waits until an expression is true, and does not throw. A navigation ends the wait in the page, which then begins again.
    pub(crate) async fn until(&mut self, expression: &str) -> Value {
        let waiting = format!(
            "new Promise((resolve, reject) => {{
                setTimeout(() => reject(location.hash + ' shows: ' + {TEXT}), {PATIENCE_MS});
                (function attempt() {{
                    try {{ const value = {expression}; if (value) return resolve(value); }} catch {{}}
                    setTimeout(attempt, 20);
                }})();
            }})"
        );
        let attempts = async {
            loop {
                let answer = self.evaluate(&waiting).await;
                if !answer["error"].is_object() {
                    return answer["result"].clone();
                }
            }
        };
        let result = in_time(attempts).await;
        assert!(
            result["exceptionDetails"].is_null(),
            "it did not come true: {expression}\n{}",
            result["result"]
        );
        result["result"]["value"].clone()
    }

    async fn evaluate(&mut self, expression: &str) -> Value {
        let parameters = json!({"expression": expression, "awaitPromise": true, "returnByValue": true});
        self.send("Runtime.evaluate", parameters).await
    }

    async fn send(&mut self, method: &str, parameters: Value) -> Value {
        self.sent += 1;
        let mut command = json!({"id": self.sent, "method": method, "params": parameters});
        if let Some(session) = &self.session {
            command["sessionId"] = json!(session);
        }
        self.commands.write_all(format!("{command}\0").as_bytes()).await.unwrap();
        loop {
            let mut bytes = Vec::new();
            in_time(self.answers.read_until(0, &mut bytes)).await.unwrap();
            assert_eq!(bytes.pop(), Some(0), "the browser has ended");
            let message: Value = serde_json::from_slice(&bytes).unwrap();
            assert_ne!(message["method"], "Runtime.exceptionThrown", "{message}");
            if message["id"] == self.sent {
                return message;
            }
        }
    }
}

/// An expression for the visible link or button with this text.
fn control(text: &str) -> String {
    let all = "[...document.querySelectorAll('a, button')]";
    format!("{all}.find(one => one.offsetParent && one.innerText === {})", json!(text))
}

async fn chromium() -> Option<&'static str> {
    for name in ["chromium", "chromium-browser", "google-chrome"] {
        if Command::new(name).arg("--version").output().await.is_ok_and(|output| output.status.success()) {
            return Some(name);
        }
    }
    not_tested("the page", "a browser (`apt-get install chromium`)");
    None
}

const TEXT: &str = r"document.body.innerText.replace(/\s+/g, ' ')";
/// The page ignores an action while another is under way.
const IS_IDLE: &str = "!document.querySelector('[aria-busy]')";
/// Shorter than `in_time`, so that a failure shows the page's text.
const PATIENCE_MS: u32 = 45_000;
