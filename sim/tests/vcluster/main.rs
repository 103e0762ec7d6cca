//! Every fault of virtual clusters, on the real trimtab-vcd: three hosts on one thread, in tokio's paused time.
//!
//! ```text
//! story, fault ─> site ─> Service ─┬─> trimtabd ─> network ─> other hosts
//!                                  ├─> libvirt, qemu ─> invariants
//!                                  └─> machine: files, images, clock ─> invariants
//! ```
//! All that happens follows from the seed. Must not: decide anything that trimtab-vcd decides.

mod balance;
mod checkpoints;
mod endings;
mod fault;
mod fetches;
mod filter;
mod invariants;
mod libvirt;
mod machine;
mod outages;
mod qemu;
mod site;
mod slow;
mod state;
mod story;
mod trimtabd;
mod unreadable;
mod upgrade;
mod users;
mod world;

use fault::Fault::*;
use story::Story::*;
use story::{FIRST, SECOND, SPARE, during};

/// The hosts that have nodes at first.
const BOTH: &[usize] = &[FIRST, SECOND];
const ALL: &[usize] = &[FIRST, SECOND, SPARE];
trimtab_sim::faults! {
    start_loss: during(Start, Loss, ALL);
    start_long_partition: during(Start, LongPartition, &[SECOND]);
    start_killed: during(Start, Kill, BOTH);
    start_reboot: during(Start, Reboot, BOTH);
    start_libvirt: during(Start, Libvirt, BOTH);
    start_full_disk: during(Start, FullDisk, BOTH);

    park_lost_requests: during(Park, LostRequests, &[SECOND]);
    park_delay: during(Park, Delay, ALL);
    park_killed: during(Park, Kill, BOTH);
    park_reboot: during(Park, Reboot, BOTH);
    park_libvirt: during(Park, Libvirt, BOTH);
    park_full_disk: during(Park, FullDisk, BOTH);
    shutdown_clocks: during(Shutdown(SECOND), Clocks, ALL);

    unpark_lost_replies: during(Unpark, LostReplies, &[SECOND]);
    unpark_killed: during(Unpark, Kill, BOTH);
    unpark_reboot: during(Unpark, Reboot, BOTH);
    unpark_libvirt: during(Unpark, Libvirt, BOTH);
    unpark_full_disk: during(Unpark, FullDisk, BOTH);
    unpark_elsewhere_loss: during(UnparkElsewhere, Loss, ALL);
    unpark_elsewhere_killed: during(UnparkElsewhere, Kill, ALL);

    preempt_loss: during(Preempt, Loss, ALL);
    preempt_killed: during(Preempt, Kill, ALL);

    move_partition: during(Move, Partition, ALL);
    move_killed: during(Move, Kill, ALL);
    move_reboot: during(Move, Reboot, &[SECOND, SPARE]);
    move_libvirt: during(Move, Libvirt, &[SECOND, SPARE]);
    move_targets_full: during(Move, NoRoom, ALL);
    move_migrations_fail: during(Move, FailingMigrations, ALL);
    move_uncordoned: during(Move, Uncordon, ALL);

    handover_lost_replies: during(Handover, LostReplies, &[SECOND]);
    handover_delay: during(Handover, Delay, ALL);
    handover_killed: during(Handover, Kill, BOTH);
    handover_reboot: during(Handover, Reboot, BOTH);
    handover_full_disk: during(Handover, FullDisk, BOTH);
    handover_clocks: during(Handover, Clocks, ALL);
}

#[test]
fn a_run_depends_only_on_its_seed() {
    for (story, fault) in [(Handover, Loss), (Preempt, Kill), (Park, Libvirt)] {
        let runs = || (0..5).map(|seed| story::run(seed, story, fault, ALL)).collect::<Vec<_>>();
        assert_eq!(runs(), runs());
    }
}
