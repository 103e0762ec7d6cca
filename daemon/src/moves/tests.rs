//! Calls reach libvirt, and its answers come back as the controller knows them. The order of calls is tested in trimtab-sim.

use super::*;
use crate::libvirt::fake::{FakeGuest, FakeHypervisor};
use std::fs;
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::timeout;
use trimtab_cluster::controller::Setback;
use trimtab_cluster::domain::Ending;
use trimtab_cluster::domain::{Act, Activity, Migration};
use trimtab_cluster::peer::HostId;
use trimtab_cluster::safety::{Definition, Passage, Request, Response};

const G: GuestId = GuestId([7; 16]);
const ID: MoveId = MoveId { host: HostId(1), boot: 1, count: 1 };

/// A host with one guest, and the libvirt of its peer "b".
struct Rig {
    libvirt: FakeHypervisor,
    peer: FakeHypervisor,
    mover: Mover<FakeHypervisor>,
    events: mpsc::UnboundedReceiver<MoveEvent>,
    state: TempDir,
}

impl Rig {
    fn new() -> Self {
        let (libvirt, peer, (emit, events)) =
            (FakeHypervisor::new(), FakeHypervisor::new(), mpsc::unbounded_channel());
        libvirt.connect("b", &peer);
        libvirt.add(G, FakeGuest::new("g", 1, 2));
        let state = TempDir::new().unwrap();
        let inspector = Inspector::new(Arc::new(libvirt.clone()), state.path(), "/nonexistent".into());
        Self { mover: Mover::new(Arc::new(libvirt.clone()), inspector, emit), libvirt, peer, events, state }
    }

    async fn call(&mut self, call: Call) -> Done {
        self.mover.start(Ticket(1), call);
        match self.events.recv().await {
            Some(MoveEvent::Done(Ticket(1), done)) => done,
            other => panic!("{other:?}"),
        }
    }
}

fn migrate(uri: &str) -> Call {
    let migration = Box::new(Migration { uri: uri.to_owned(), ..Migration::default() });
    Call::Migrate(G, migration)
}

#[tokio::test(start_paused = true)]
async fn libvirts_answers_are_told_apart() {
    let mut rig = Rig::new();
    assert!(
        matches!(rig.call(Call::Status(G)).await, Done::Status(Some(it)) if it.activity == Activity::Running)
    );
    assert!(matches!(rig.call(migrate("nowhere")).await, Done::Migrated(Err(Setback::Other(_)))));
    assert_eq!(rig.call(migrate("b")).await, Done::Migrated(Ok(())));
    assert_eq!(rig.peer.guest(G).unwrap().activity, Activity::PausedByUser);
    assert_eq!(rig.call(Call::Status(G)).await, Done::Status(None));
    rig.libvirt.set_away(Some("it restarts"));
    assert_eq!(rig.call(Call::Status(G)).await, Done::Failed("libvirt is away: it restarts".to_owned()));
    assert!(matches!(rig.call(Call::Act(G, Act::Resume)).await, Done::Failed(_)));
}

#[tokio::test(start_paused = true)]
async fn an_inventory_is_kept_until_its_move_has_ended() {
    let mut rig = Rig::new();
    let taken = rig.call(Call::Inventory(G, Conditions::default(), Some(ID))).await;
    assert!(matches!(&taken, Done::Inventory(it) if it.guest == G), "{taken:?}");
    for call in [
        Call::RecordDeparture(ID, Passage::default(), None),
        Call::CheckUnchanged(ID),
        Call::RecordEnd(ID, Ending::Stayed),
    ] {
        assert_eq!(rig.call(call).await, Done::Ok);
    }
    assert!(matches!(rig.call(Call::CheckUnchanged(ID)).await, Done::Failed(_)));
}

#[tokio::test]
async fn a_definition_is_removed_only_once_it_has_been_saved() {
    let (mut rig, guest) = (Rig::new(), GuestId([8; 16]));
    rig.libvirt.stock(|it| it.devices.insert(guest, "<watchdog/>".to_owned()));
    let definition = Definition { guest, name: "off".to_owned() };
    let abandon = |number| Call::Respond(ID.host, number, Request::Abandon(ID, Some(definition.clone())));
    fs::remove_dir(rig.state.path()).unwrap();
    assert!(matches!(rig.call(abandon(1)).await, Done::Response(Response::Refused(_))));

    fs::create_dir(rig.state.path()).unwrap();
    rig.mover.start(Ticket(2), abandon(2));
    let Some(MoveEvent::Note(note)) = rig.events.recv().await else { panic!("no note") };
    let (_, file) = note.split_once("has been removed; to get it back: virsh define ").unwrap();
    assert!(fs::read_to_string(file).unwrap().contains("<watchdog/>"));
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_withdrawn_in_time_is_not_made() {
    let mut rig = Rig::new();
    rig.mover.start(Ticket(1), Call::Act(G, Act::Pause));
    rig.mover.withdraw(Ticket(1));
    assert!(timeout(Duration::from_secs(1), rig.events.recv()).await.is_err());
    assert_eq!(rig.libvirt.guest(G).unwrap().activity, Activity::Running);
}
