//! A supplied figure on its way to the engine.

use super::*;
use crate::handle::SuppliedFigure;
use trimtab_client::figure::Reading;

#[test]
fn a_figure_is_in_one_sample_only() {
    let mut rig = Rig::new();
    rig.connect();
    let seen = [Some(10), None, Some(50), None].map(|count: Option<u32>| {
        if let Some(count) = count {
            let reading = Reading::parse(format!("a_total {count}\n").as_bytes(), None).unwrap();
            let request = Request::Figure(
                SuppliedFigure { guest: A, is_by_name: false, reading },
                oneshot::channel().0,
            );
            rig.control.on_request(MonoNs(rig.now), UnixMs(count.into()), request);
        }
        rig.tick();
        rig.stats();
        Some(rig.view.borrow().rates.guests.get(&A)?.figure?.value)
    });
    assert_eq!(seen, [None, None, Some(20.0), None]);
}
