//! The inputs of a virtual cluster host (console output, requests, image names, configuration) are rejected or
//! round-trip.

use trimtab_vc::config::Config;
use trimtab_vc::host::console::Console;
use trimtab_vc::image::Selector;
use trimtab_vc::order::{Answer, Order};

pub(crate) fn run(bytes: &[u8]) {
    let mut console = Console::default();
    console.feed(bytes);
    assert!(!console.last_line.contains('\n'));
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    if let Ok(wanted) = text.parse::<Selector>() {
        assert_eq!(wanted.to_string().parse(), Ok(wanted));
    }
    let message = [&Order::Room.to_bytes()[..1], bytes].concat();
    if let Ok(order) = Order::parse(&message) {
        assert_eq!(Order::parse(&order.to_bytes()).ok(), Some(order));
    }
    drop(Answer::parse(&message));
    if let Err(error) = Config::parse("fuzz.toml".as_ref(), text) {
        assert!(error.to_string().starts_with("fuzz.toml:"), "{error}");
    }
}
