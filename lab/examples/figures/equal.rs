//! Batches of two arms that do the same, on this machine as it is: how often they are called different.

use crate::rig::Rig;
use trimtab_stats::row::Bound::Reported;
use trimtab_stats::row::Row;

const BATCHES: u32 = 40;

const SAME: &str = r#"
[nodes]
here = { local = true }
[arms.a]
[arms.b]
[[run]]
command = "dd if=/dev/zero of=/dev/null bs=4k count=2G iflag=count_bytes"
[repeat]
until = "2%"
max = 16
[measure]
seconds = { metric = "run.seconds", better = "lower" }
"#;

pub(crate) fn equal() -> Vec<Row> {
    let rig = Rig::new(SAME);
    let different = (0..BATCHES).filter(|_| {
        rig.time(rig.lab(&["run", "x.toml"]));
        let compared = rig.lab(&["compare", "--json"]).stdout(std::process::Stdio::piped()).output();
        let text = String::from_utf8(compared.expect("it starts").stdout).expect("UTF-8");
        let compared: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        compared["rows"][0]["verdict"] != "no difference shown"
    });
    let share = different.count() as f64 / f64::from(BATCHES) * 100.0;
    vec![Row::new("two equal arms called different, 40 batches on this machine", share, Reported, "%")]
}
