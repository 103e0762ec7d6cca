//! Keys of the files that people write.

use crate::lists::released;

#[test]
fn keys_of_configurations_are_still_taken() {
    let (file, text) = released("trimtab.toml");
    let config =
        trimtabd::config::from_bytes(&file, text.into_bytes()).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(config.rules.len(), 1);
    let (file, text) = released("vcluster.toml");
    trimtab_vc::config::Config::parse(&file, &text).unwrap();
}
