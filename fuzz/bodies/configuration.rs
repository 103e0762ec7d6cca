//! A configuration file round-trips, or is rejected with an error that names the file.

use std::path::Path;
use trimtabd::config;

pub(crate) fn run(bytes: &[u8]) {
    let path = Path::new("/etc/trimtab/config.d/fuzz.toml");
    match config::from_bytes(path, bytes.to_vec()) {
        Ok(read) => {
            let in_force = config::Config { policy: read.policy_in_force().0, ..read.clone() };
            let again = config::from_bytes(path, read.to_toml().into_bytes());
            assert_eq!(again.map_err(|e| e.to_string()), Ok(in_force));
        }
        Err(errors) => assert!(errors.to_string().contains("fuzz.toml"), "{errors}"),
    }
}
