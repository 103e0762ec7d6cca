//! A rules file yields valid rules that round-trip, or is rejected with an error that names the file.

use std::path::Path;
use trimtab_tuner::rules::{Condition, Hours, Pattern};
use trimtabd::config;

pub(crate) fn run(bytes: &[u8]) {
    let path = Path::new("/etc/trimtab/rules.d/fuzz.toml");
    match config::rules_from_bytes(path, bytes.to_vec(), &[]) {
        Ok(rules) => {
            assert!(rules.values().all(|rule| rule.problems().is_empty()));
            let whole = config::Config { rules, ..config::Config::default() };
            let again = config::from_bytes(Path::new("fuzz.toml"), whole.to_toml().into_bytes());
            assert_eq!(again.map(|again| again.rules).map_err(|e| e.to_string()), Ok(whole.rules));
        }
        Err(errors) => assert!(errors.to_string().contains("fuzz.toml"), "{errors}"),
    }
    for line in String::from_utf8_lossy(bytes).lines() {
        let read = line.parse::<Condition>().map(|read| read.to_string());
        assert!(read.is_err() || read.as_ref().is_ok_and(|text| text.parse::<Condition>().is_ok()));
        let _ = (line.parse::<Hours>(), line.parse::<Pattern>().map(|pattern| pattern.matches(line)));
    }
}
