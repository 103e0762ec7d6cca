//! The page in Cockpit, in a real browser against the real daemon and its guests.

use super::stage::{Ask, NONE, SOON, endless_trial};
use serde_json::{Value, json};
use trimtab_tests::browser::{Browser, can_browse};
use trimtab_tests::promise_eq;
use trimtab_tests::testbed::{odd_name, oddly_named, wait_for};
use trimtab_tests::trimtab::Start;

/// Accessibility checker: an unmodified copy of npm's axe-core, under the MPL 2.0.
const AXE: &str = include_str!("../../../third-party/axe-4.14.1.min.js");

/// The last point of a guest's speed graph, in per cent.
fn speed(browser: &mut Browser, guest: &str) -> Option<f64> {
    let script = format!(
        "[...document.querySelectorAll('.guests li')].find(li => li.querySelector('.name').textContent === '{guest}')\
         ?.querySelector('path').getAttribute('d').split(' ').at(-1)"
    );
    Some(100.0 - browser.value(&script).unwrap().as_str()?.parse::<f64>().ok()?)
}

/// The squares that the card of cores shows for two cores of one cache, on the first of which two guests run.
fn drawn_cores(browser: &mut Browser, planned: [&[&str]; 2]) -> Value {
    let core = |at: usize, now: &[&str]| {
        let (cpus, planned) = ([at, at + 2], planned[at]);
        json!({"socket": 0, "node": 0, "cache": 0, "cpus": cpus, "now": now, "planned": planned, "sidecore": false})
    };
    let layout = json!({"cores": [core(0, &["a", "b"]), core(1, &[])]});
    let script = format!(
        "import('./layout.js').then(it => {{ const card = new it.LayoutCard(); card.update({layout}); \
         return [...card.element.querySelectorAll('.layouts .core')].map(core => core.textContent) }})"
    );
    browser.value(&script).unwrap()
}

#[test]
fn live_the_page_shows_guests_and_undoes_decisions() {
    if !can_browse() {
        return;
    }
    let stage = stage!();
    let untouched = stage.knobs();
    // Keep the daemon from retrying the undone decision during the test.
    let config = endless_trial().config.replace("after_command_ms = 0", "after_command_ms = 600000");
    let trimtab = stage.daemon(&Start { config, ..Start::mode("enforce") });
    // A browser that starts can stall the daemon, which then gives up its trial.
    let mut browser = Browser::open(&stage.host, "root").unwrap();
    browser.reads(&["writer", "burner1", "burner2"]).unwrap();
    trimtab.ticks(4);
    let open = trimtab.open_trial();
    browser.reads(&["on trial", &open.why]).unwrap();
    browser.click(&format!("[aria-label='Undo decision {}']", open.id)).unwrap();
    browser.reads(&[&format!("Decision {} is undone", open.id), "taken back"]).unwrap();
    trimtab.decision("its end by the click", |it| {
        it.id == open.id && it.outcome.starts_with("reverted: by command")
    });
    // A guest that the trial has left out may be on trial by now.
    trimtab.quiet();
    promise_eq!(stage.unlike(&untouched), NONE);
    trimtab.ctl(&["resume"]).unwrap();

    browser.click(".guests li:last-child summary").unwrap();
    browser.reads(&["CPU time, in CPUs", "in I/O threads", "waiting"]).unwrap();
    browser
        .reads(&["Loses of its speed", "% to CPUs", "ms before each time slice", "p99 of its waiting"])
        .unwrap();

    // Idling both burners must raise the writer's graph. First wait for the trial's effect to wear off.
    let slow = wait_for("the end of the writer's line, low", SOON, || {
        let now = speed(&mut browser, "writer");
        now.filter(|now| *now < 75.0).ok_or_else(|| format!("{now:?} %"))
    });
    let slow = slow.unwrap();
    stage.burners.iter().for_each(|burner| stage.counters.as_ref().unwrap().rest(burner));
    let faster = wait_for("a faster writer", SOON, || {
        let now = speed(&mut browser, "writer");
        if now.is_some_and(|now| now >= slow + 10.0) {
            Ok(())
        } else {
            Err(format!("{slow} %, then {now:?} %"))
        }
    });
    faster.unwrap();

    browser.click(".toggle button:first-child").unwrap();
    browser.reads(&["Change the mode to Observe?"]).unwrap();
    browser.click("dialog .primary").unwrap();
    browser.reads(&["The mode is Observe now", "it changes nothing"]).unwrap();
    assert_eq!(trimtab.status().unwrap().mode, "observe");

    oddly_named(&stage.host).unwrap();
    let odd = odd_name().replace('\u{7f}', "\\u{7f}").replace('\u{202e}', "\\u{202e}");
    browser.reads(&[&odd]).unwrap();

    assert_eq!(drawn_cores(&mut browser, [&["b"], &["a"]]), json!(["*", "", "2", "1"]));
    assert_eq!(drawn_cores(&mut browser, [&[], &[]]), json!([]));

    browser.value(AXE).unwrap();
    let found = browser
        .value("axe.run().then(all => all.violations.map(one => [one.impact, one.help, one.nodes[0].html]))")
        .unwrap();
    assert_eq!(found, Value::Array(Vec::new()));
    assert_eq!(browser.complaints().unwrap(), [Value::Null; 0]);
    drop(browser);

    let mut browser = Browser::open(&stage.host, "nobody").unwrap();
    browser.reads(&["writer", "You may look, but not change anything"]).unwrap();
    assert_eq!(browser.value("document.querySelectorAll('.toggle button:disabled').length").unwrap(), 2);
    stage.host.virsh(&[&format!("destroy '{}'", odd_name())]).unwrap();
    trimtab.stop().unwrap();
    browser.reads(&["trimtabd does not run"]).unwrap();
    assert_eq!(browser.complaints().unwrap(), [Value::Null; 0]);
}
