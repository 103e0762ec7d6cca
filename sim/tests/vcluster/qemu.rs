//! A node's qemu: what it needs to start, and how trimtabd migrates it. `tests/site/` has the faults of the migration itself.

use crate::invariants;
use crate::state::{Domain, Node, Past, State, cluster_name};
use crate::world::World;
use futures_util::FutureExt as _;
use std::sync::Arc;
use tokio::io::AsyncWriteExt as _;
use tokio::time::sleep;
use trimtab_vc::error::{Error, Result};
use trimtab_vc::order::HostState;

pub(crate) fn failure(why: &str) -> Error {
    Error::Libvirt(why.to_owned())
}

/// The text after the first `start`, up to `end`.
pub(crate) fn between<'a>(xml: &'a str, start: &str, end: char) -> Option<&'a str> {
    Some(xml.split_once(start)?.1.split_once(end)?.0)
}

pub(crate) fn parse(xml: &str) -> Option<Node> {
    Some(Node {
        uuid: between(xml, "<uuid>", '<')?.to_owned(),
        name: between(xml, "<name>", '<')?.to_owned(),
        cluster: cluster_name(between(xml, " cluster='", '\'')?).to_owned(),
        address: between(xml, "address'>", '<')?.to_owned(),
        vcpus: between(xml, "<vcpu>", '<')?.parse().ok()?,
        xml: xml.to_owned(),
    })
}

/// Starts a qemu that is paused and has no memory yet. It needs its image, its key, and somebody who listens to its console.
pub(crate) fn start(state: &mut State, at: usize, node: Arc<Node>) -> Result<()> {
    let host = &state.hosts[at];
    let path = |start| between(&node.xml, start, '\'').unwrap_or_default();
    if host.domains.contains_key(&node.uuid) {
        return Err(failure("the domain is already active"));
    }
    if !host.has_image || !host.files.contains_key(path("/key' file='")) {
        return Err(failure("a file is missing"));
    }
    let (console, output) = tokio::io::duplex(64);
    let socket = host.sockets.get(path("mode='connect' path='"));
    socket.and_then(|it| it.send(Box::new(output)).ok()).ok_or_else(|| failure("no console"))?;
    invariants::before_starting(state, &node);
    state.change(at, format_args!("{} has a qemu", node.name));
    let domain = Domain {
        node,
        is_running: false,
        is_complete: false,
        may_go_to: None,
        console,
        past: Past::default(),
    };
    state.hosts[at].domains.insert(domain.node.uuid.clone(), domain);
    Ok(())
}

pub(crate) fn domain<'a>(state: &'a mut State, host: usize, uuid: &str) -> Result<&'a mut Domain> {
    state.hosts[host].domains.get_mut(uuid).ok_or_else(|| failure("no such domain"))
}

pub(crate) fn run(state: &mut State, host: usize, uuid: &str) -> Result<()> {
    let domain = domain(state, host, uuid)?;
    if !domain.is_complete || std::mem::replace(&mut domain.is_running, true) {
        return Err(failure("the domain cannot be resumed"));
    }
    let node = domain.node.clone();
    invariants::before_running(state, host, &node);
    state.parked.remove(uuid);
    state.fate(&node.cluster).moment += 1;
    let moment = state.fate(&node.cluster).moment;
    let past = &mut self::domain(state, host, uuid)?.past;
    (past.began, past.is_copied) = (past.began.or(Some(moment)), false);
    state.change(host, format_args!("{} runs", node.name));
    Ok(())
}

pub(crate) fn end(state: &mut State, host: usize, uuid: &str) -> Result<()> {
    let ended = state.hosts[host].domains.remove(uuid).ok_or_else(|| failure("no such domain"))?;
    state.change(host, format_args!("the qemu of {} ends", ended.node.name));
    Ok(())
}

pub(crate) async fn boot(world: World, host: usize, uuid: String) {
    let time = world.lock().some_ms(50..400);
    sleep(time).await;
    let state = &mut *world.lock();
    if let Ok(domain) = domain(state, host, &uuid) {
        // Nobody reads it if trimtab-vcd has been killed.
        drop(domain.console.write_all(b"trimtab: up 1\n").now_or_never());
        let node = domain.node.clone();
        state.fate(&node.cluster).booted += 1;
    }
}

/// Tries to migrate a node for as long as its metadata allows that.
pub(crate) async fn evacuate(world: World, from: usize, uuid: String) {
    let mut pause = world.lock().some_ms(10..500);
    loop {
        sleep(pause).await;
        let Ok(Some(to)) = domain(&mut world.lock(), from, &uuid).map(|it| it.may_go_to) else { return };
        if let Err(why) = migrate(&world, from, to, &uuid).await {
            world.lock().note(from, format_args!("no migration: {why}"));
        }
        pause = world.lock().some_ms(1_000..2_000);
    }
}

async fn migrate(world: &World, from: usize, to: usize, uuid: &str) -> Result<()> {
    let is_connected = |state: &State| state.network.reaches(from, to) && state.network.reaches(to, from);
    let (copying, settling) = {
        let state = &mut *world.lock();
        state.step();
        let (source, target) = (&state.hosts[from], &state.hosts[to]);
        let has_reason =
            source.admission == HostState::Evacuating || source.is_crowded && source.move_s.is_some();
        let is_wanted = has_reason && target.admission == HostState::Open;
        if !is_wanted || target.is_crowded || !is_connected(state) {
            state.hits += u32::from(target.is_crowded);
            return Err(failure("trimtabd finds no way"));
        }
        let node = domain(state, from, uuid)?.node.clone();
        start(state, to, node)?;
        (state.some_ms(50..900), state.some_ms(5..100))
    };
    sleep(copying).await;
    {
        let state = &mut *world.lock();
        state.step();
        state.hits += u32::from(state.are_migrations_failing);
        let is_there = domain(state, from, uuid).is_ok_and(|it| it.is_running);
        if !is_there || !is_connected(state) || state.are_migrations_failing {
            return end(state, to, uuid).and(Err(failure("the copy has failed")));
        }
        let past = domain(state, from, uuid)?.past;
        let arrived = domain(state, to, uuid)?;
        (arrived.is_complete, arrived.past) = (true, past);
        end(state, from, uuid)?;
    }
    sleep(settling).await;
    let state = &mut *world.lock();
    state.step();
    run(state, to, uuid)
}
