//! A figure that parses has usable values, and the daemon reads from trimtabctl what trimtabctl has read.

use trimtab_client::figure::{MAX_READING_BYTES, Reading, Selector};

pub(crate) fn run(bytes: &[u8]) {
    // A comment in the first line doubles as the selector.
    let text = String::from_utf8_lossy(bytes);
    let selector = text.lines().next().and_then(|line| line.strip_prefix('#')?.parse::<Selector>().ok());
    for selector in [None, selector.clone(), selector.map(Selector::counter)] {
        let Ok(reading) = Reading::parse(bytes, selector.as_ref()) else { continue };
        assert!(
            reading.values.values().chain(reading.counts.values()).all(|it| it.is_finite() && *it >= 0.0)
        );
        let sent = reading.to_string();
        assert!(sent.len() <= MAX_READING_BYTES);
        assert_eq!(Reading::parse(sent.as_bytes(), None), Ok(reading));
    }
}
