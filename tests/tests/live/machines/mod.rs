//! Whole hosts with invented hardware.

mod power;

use trimtab_tests::browser::can_browse;
use trimtab_tests::scenario::machines::health;

#[test]
fn live_a_failing_host_is_emptied_and_the_page_names_the_part() {
    if can_browse() {
        let [weak_s, strong_s] = health::play().unwrap();
        println!("cordoned after {weak_s:.1} s, emptied after {strong_s:.1} s");
    }
}
