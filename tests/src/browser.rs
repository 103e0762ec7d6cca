//! Opens Trimtab's Cockpit page in a real Chromium, served by cockpit-ws inside a testbed host.
//!
//! Chromium is driven through its debugging pipe, with NUL-terminated JSON messages. This module knows nothing about the page's content.

use crate::outcome::{can_run, only_with, skip};
use crate::testbed::wait_for;
use crate::{Error, Host, Process, Result};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

/// Timeout for one reply; generous, because emulated guests leave the browser little CPU.
const ANSWER: Duration = Duration::from_secs(60);
const CHROMIUM: &str = "/usr/bin/chromium";
const COCKPIT: &str = "/usr/lib/cockpit/cockpit-ws";
/// Always free, since each host has its own network namespace.
const PORT: &str = "9090";
const ORIGIN: &str = "http://127.0.0.1:9090";
/// URL prefixes that the page may load from.
const OWN: [&str; 4] = [ORIGIN, "data:", "blob:", "about:"];

/// Returns a message if Chromium or Cockpit is not installed.
pub fn missing() -> Option<String> {
    let missing: Vec<_> = [CHROMIUM, COCKPIT].into_iter().filter(|file| !Path::new(file).exists()).collect();
    (!missing.is_empty()).then(|| format!("{} missing: cargo xtask setup page", missing.join(" and ")))
}

/// Whether a test with a browser can run. If not, it is skipped aloud.
///
/// # Panics
/// When there is none and `TRIMTAB_REQUIRE_LIVE=1`.
pub fn can_browse() -> bool {
    if !can_run() {
        return false;
    }
    let Some(why) = missing() else { return true };
    if std::fs::read_to_string("/etc/os-release").unwrap_or_default().contains("ID=ubuntu") {
        only_with("a Chromium that is no snap, which does not run in containers");
    } else {
        skip(&why);
    }
    false
}

/// A Cockpit session with a browser showing the page. Both end on drop.
#[derive(Debug)]
pub struct Browser {
    cockpit: Process,
    chromium: Child,
    orders: ChildStdin,
    messages: Receiver<Value>,
    /// Events received while waiting for replies.
    events: Vec<Value>,
    session: Option<String>,
    last: u64,
}

impl Browser {
    /// Opens the page as this user of the host, `root` or `nobody`.
    pub fn open(host: &Host, user: &str) -> Result<Self> {
        let group = if user == "nobody" { "nogroup" } else { user };
        let home = home(host, &format!("{user}:{group}"), user)?;
        let command = |words: &[&str]| {
            let mut command = host.command("setpriv");
            command.args(["--reuid", user, "--regid", group, "--clear-groups", "--"]).args(words);
            for name in ["HOME", "XDG_DATA_HOME", "XDG_RUNTIME_DIR", "TMPDIR"] {
                command.env(name, &home);
            }
            command.env("LC_ALL", "C.UTF-8");
            command
        };
        let server = [COCKPIT, "--no-tls", "-a", "127.0.0.1", "-p", PORT, "--local-session=cockpit-bridge"];
        let cockpit = host.spawn(command(&server), &host.dir().join("log/cockpit.out"))?;
        wait_for("cockpit-ws", ANSWER, || {
            let connects = host.exec(&["bash", "-c", &format!("exec 3<>/dev/tcp/127.0.0.1/{PORT}")]);
            connects.map_err(|error| format!("{error}\n{}", cockpit.output()))
        })?;

        // Chromium expects its debugging pipe on descriptors 3 and 4.
        let pipe = "exec \"$@\" 3<&0 4>&1 </dev/null >/dev/null 2>&1";
        let mut chromium = command(&["sh", "-c", pipe, "sh", CHROMIUM]);
        chromium.args([
            "--headless=new",
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--no-first-run",
        ]);
        chromium.arg("--remote-debugging-pipe").arg(format!("--user-data-dir={}/browser", home.display()));
        let (chromium, orders, messages) = start(chromium)?;
        let mut browser =
            Self { cockpit, chromium, orders, messages, events: Vec::new(), session: None, last: 0 };
        let target = browser.call("Target.createTarget", &json!({"url": "about:blank"}))?["targetId"].clone();
        let session = browser.call("Target.attachToTarget", &json!({"targetId": target, "flatten": true}))?;
        browser.session = session["sessionId"].as_str().map(str::to_owned);
        for part in ["Runtime", "Log", "Network", "Page"] {
            browser.call(&format!("{part}.enable"), &json!({}))?;
        }
        let page = format!("{ORIGIN}/cockpit/@localhost/trimtab/index.html");
        browser.call("Page.navigate", &json!({"url": page}))?;
        Ok(browser)
    }

    fn call(&mut self, method: &str, params: &Value) -> Result<Value> {
        self.last += 1;
        let mut order = json!({"id": self.last, "method": method, "params": params});
        if let Some(session) = &self.session {
            order["sessionId"] = session.as_str().into();
        }
        self.orders.write_all(format!("{order}\0").as_bytes()).map_err(Error::io(method))?;
        loop {
            let message = self.messages.recv_timeout(ANSWER);
            let mut message = message.map_err(|error| self.fail(&format!("{method}: {error}")))?;
            if message["id"] != self.last {
                self.events.push(message);
            } else if message["error"].is_null() {
                return Ok(message["result"].take());
            } else {
                return Err(self.fail(&format!("{method}: {message}")));
            }
        }
    }

    fn fail(&self, what: &str) -> Error {
        Error::Answer(format!("{what}\n{}", self.cockpit.output()))
    }

    /// Evaluates JavaScript on the page, awaiting the result if it is a promise.
    pub fn value(&mut self, script: &str) -> Result<Value> {
        let params = json!({"expression": script, "awaitPromise": true, "returnByValue": true});
        let mut answer = self.call("Runtime.evaluate", &params)?;
        if answer["exceptionDetails"].is_null() {
            return Ok(answer["result"]["value"].take());
        }
        Err(self.fail(&format!("{script:.200}: {answer}")))
    }

    /// Waits until the page's text contains all of `texts`.
    pub fn reads(&mut self, texts: &[&str]) -> Result<()> {
        wait_for(&format!("{texts:?} on the page"), ANSWER, || {
            let page = self.value("document.body?.innerText").map_err(|error| error.to_string())?;
            let page = page.as_str().unwrap_or_default();
            if texts.iter().all(|text| page.contains(text)) { Ok(()) } else { Err(page.to_owned()) }
        })
    }

    /// Waits until the selected element exists and is enabled, then clicks it.
    pub fn click(&mut self, selector: &str) -> Result<()> {
        let find = format!("document.querySelector({})", json!(selector));
        wait_for(selector, ANSWER, || match self.value(&format!("!!{find} && !{find}.disabled")) {
            Ok(Value::Bool(true)) => Ok(()),
            other => Err(format!("{other:?}")),
        })?;
        self.value(&format!("{find}.click()")).map(|_| ())
    }

    /// Returns the page's console errors and warnings so far, and its requests to other origins.
    pub fn complaints(&mut self) -> Result<Vec<Value>> {
        // A round trip collects all pending events.
        self.value("1")?;
        let wrong = |event: &&Value| {
            let params = &event["params"];
            match event["method"].as_str().unwrap_or_default() {
                "Runtime.exceptionThrown" => true,
                "Runtime.consoleAPICalled" => params["type"] == "error" || params["type"] == "warning",
                "Log.entryAdded" => params["entry"]["level"] == "error",
                "Network.requestWillBeSent" => {
                    let url = params["request"]["url"].as_str().unwrap_or_default();
                    OWN.iter().all(|own| !url.starts_with(own))
                }
                _ => false,
            }
        };
        Ok(self.events.iter().filter(wrong).cloned().collect())
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // A browser that hangs is killed along with the host.
        let _ = self.orders.write_all(b"{\"id\":0,\"method\":\"Browser.close\"}\0");
        let _ = wait_for("the browser's end", Duration::from_secs(10), || match self.chromium.try_wait() {
            Ok(Some(_)) => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }
}

/// Starts Chromium; returns it with its command pipe and a channel of its messages.
fn start(mut chromium: Command) -> Result<(Child, ChildStdin, Receiver<Value>)> {
    let mut chromium =
        chromium.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().map_err(Error::io("start chromium"))?;
    let (Some(orders), Some(answers)) = (chromium.stdin.take(), chromium.stdout.take()) else {
        return Err(Error::Answer("chromium has no pipe".to_owned()));
    };
    let (tell, messages) = channel();
    std::thread::spawn(move || {
        for text in BufReader::new(answers).split(0).map_while(std::io::Result::ok) {
            // The browser may briefly outlive the receiver.
            let _ = tell.send(serde_json::from_slice(&text).unwrap_or_default());
        }
    });
    Ok((chromium, orders, messages))
}

/// Creates a home directory with the page installed as a per-user Cockpit package.
fn home(host: &Host, owner: &str, user: &str) -> Result<PathBuf> {
    let home = host.dir().join("cockpit").join(user);
    let (from, to) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("../cockpit"), home.join("cockpit/trimtab"));
    let copy = || -> std::io::Result<()> {
        std::fs::create_dir_all(&to)?;
        for file in std::fs::read_dir(&from)? {
            let file = file?;
            if file.file_name().to_string_lossy().starts_with("lint") {
                continue;
            }
            std::fs::copy(file.path(), to.join(file.file_name()))?;
        }
        Ok(())
    };
    copy().map_err(Error::io(format!("copy {}", from.display())))?;
    let path = home.display().to_string();
    host.exec(&["chown", "-R", owner, &path])?;
    host.exec(&["chmod", "700", &path])?;
    Ok(home)
}
