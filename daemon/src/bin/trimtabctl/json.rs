//! JSON output that adds derived fields to the daemon's records. Keys are released: none may be removed or change its meaning.

use serde::Serialize;
use serde_json::json;
use trimtab_client::records::{ChangeRecord, DecisionRecord, GuestRecord, OriginalRecord};

/// One JSON object with the fields of `record` followed by those of `extra`.
pub(crate) fn merge(record: impl Serialize, extra: impl Serialize) -> impl Serialize {
    #[derive(Serialize)]
    struct Merged<A, B> {
        #[serde(flatten)]
        record: A,
        #[serde(flatten)]
        extra: B,
    }
    Merged { record, extra }
}

/// A decision, with `from` and `to` summarizing its changes as `knob=value`, or `guest:knob=value` for other guests.
pub(crate) fn decision(decision: &DecisionRecord) -> impl Serialize {
    let summary = |value: fn(&ChangeRecord) -> &str| {
        let one = |c: &ChangeRecord| {
            let prefix = if c.guest == decision.guest { String::new() } else { format!("{}:", c.guest_name) };
            format!("{prefix}{}={}", c.knob, value(c))
        };
        decision.changes.iter().map(one).collect::<Vec<_>>().join(" ")
    };
    merge(decision, json!({ "from": summary(|c| &c.from), "to": summary(|c| &c.to) }))
}

/// A guest, with the target of each pending restore next to the knob's original.
pub(crate) fn guest(guest: &GuestRecord) -> impl Serialize {
    let target = |held: &OriginalRecord| json!({ "going_back_to": guest.going_back.get(&held.knob) });
    let originals: Vec<_> = guest.originals.iter().map(|held| merge(held, target(held))).collect();
    merge(guest, json!({ "originals": originals }))
}
