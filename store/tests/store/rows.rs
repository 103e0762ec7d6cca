//! Rows for the tests.

use trimtab_store::{DecisionRow, LessonRow, SampleRow};

pub(crate) fn decision(id: u64, verdict: &str) -> DecisionRow {
    decision_because(id, verdict, "its service threads wait")
}

pub(crate) fn decision_because(id: u64, verdict: &str, why: &str) -> DecisionRow {
    let touched = "99999999-2222-3333-4444-555555555555";
    DecisionRow {
        id,
        time_ms: 1_700_000_000_000 + id as i64 * 1000,
        guest: "11111111-2222-3333-4444-555555555555".to_owned(),
        verdict: verdict.to_owned(),
        body: format!(
            r#"{{"guest_name":"web","changes":[{{"guest":"{touched}"}}],"why":"{why}","before":0.5}}"#
        ),
    }
}

pub(crate) fn lesson(n: u32) -> LessonRow {
    LessonRow {
        profile: format!("io{n}"),
        recipe: "isolate-io".to_owned(),
        body: format!(r#"{{"tried":{n}}}"#),
    }
}

pub(crate) fn sample(time_ms: i64, guest: u32) -> SampleRow {
    SampleRow {
        time_ms,
        guest: format!("{guest:08x}-2222-3333-4444-555555555555"),
        guest_name: format!("guest{guest}"),
        cpu_cores: Some(1.25),
        run_delay: Some(0.5),
        read_bytes_per_s: None,
        write_bytes_per_s: Some(64.0 * 1024.0),
        speed: Some(0.75),
    }
}
