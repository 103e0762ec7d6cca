//! Plays a script as the admin and systemd would, and judges each answer and each exit.

use super::daemon::{self, Break, Daemon, Exit, TICK};
use super::host::{Event, Guest, Host, Incident, Shared, VCPUS, id};
use super::oracle::Findings;
use super::script::{Action, Command, Script};
use crate::cli::RestoreScope;
use crate::config::Config;
use crate::handle::{Request, RequestError};
use crate::libvirt::LibvirtEvent;
use crate::sensors::Sensors;
use crate::stops::Stops;
use std::path::Path;
use std::time::Duration;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::Instant;
use trimtab_tuner::decision::Mode;

/// A client that waits for its knobs.
struct Client {
    subject: &'static str,
    asked: Instant,
    /// After this, Trimtab may have changed the knobs anew.
    binds_until: Instant,
    guests: Vec<usize>,
    answer: oneshot::Receiver<Result<Vec<String>, RequestError>>,
}

pub(super) struct Play<'a> {
    host: Shared,
    sys: &'a Path,
    sensors: &'a mut Option<Sensors>,
    config: Config,
    stops: Stops,
    daemon: Option<Daemon>,
    clients: Vec<Client>,
    cleanups: u64,
    /// `pause --restore` is in force.
    is_paused_for_others: bool,
    /// Since when the running daemon may hold no knob.
    hands_off: Option<Instant>,
    /// Until then, the admin's changes may not count as overrides.
    grace: Instant,
}

/// Plays the sequence of this seed.
pub(super) async fn play(seed: u64, sys: &Path, sensors: &mut Option<Sensors>, is_traced: bool) -> Findings {
    let Script { guests, journal, config, latency, actions, cleanups, ends_by_command } = Script::new(seed);
    let mut host = Host::new(guests, latency, Findings::new(is_traced));
    host.journal = journal.into_iter().map(|it| (it.id, it)).collect();
    host.findings.log(|| {
        format!(
            "calls take {latency:?}; rules: {}",
            toml::to_string(&config.rules).unwrap().replace('\n', " ")
        )
    });
    for Guest { name, settings, record, load, is_running, .. } in &host.guests {
        host.findings.log(|| {
            format!("{name}: running {is_running}, {load:?} {settings} {}", record.as_deref().unwrap_or(""))
        });
    }
    let host = Shared::new(host);
    super::HOST.set(Some(host.clone()));
    let mut play = Play {
        host: host.clone(),
        sys,
        sensors,
        config,
        stops: Stops::default(),
        daemon: None,
        clients: Vec::new(),
        cleanups,
        is_paused_for_others: false,
        hands_off: None,
        grace: Instant::now(),
    };
    for action in actions {
        play.act(action).await;
    }
    play.finish(ends_by_command).await;
    super::HOST.set(None);
    std::mem::replace(&mut host.lock().findings, Findings::new(false))
}

impl Play<'_> {
    async fn act(&mut self, action: Action) {
        self.host.lock().findings.is_awaiting = matches!(action, Action::Await(..));
        if !matches!(action, Action::Wait(_) | Action::Now(_) | Action::Start) {
            self.host.lock().findings.log(|| format!("{action:?}"));
        }
        match action {
            Action::Wait(time) => self.run(time, |_| false).await,
            Action::Await(states, ticks) => {
                let is_there =
                    |play: &Self| states.iter().any(|it| play.host.lock().findings.reached.contains(it));
                self.run(ticks * TICK, is_there).await;
            }
            Action::Now(event) => {
                let is_kill = matches!(event, Event::Kill);
                self.host.lock().happen(event);
                if is_kill {
                    self.exited(Exit::Killed).await;
                }
            }
            Action::Arm(calls, event) => self.host.lock().armed = Some((calls, event)),
            Action::Reload(rule) => {
                rule.apply(&mut self.config);
                self.daemon.iter_mut().for_each(|daemon| daemon.reload(self.config.clone()));
            }
            Action::Ask(command) => self.ask(command),
            Action::Stop { is_final } => self.stop(is_final).await,
            Action::RestoreAll if self.daemon.is_none() => drop(self.restore(RestoreScope::All).await),
            Action::Start if self.daemon.is_none() => self.start(),
            Action::RestoreAll | Action::Start => {}
        }
    }

    fn start(&mut self) {
        {
            let mut host = self.host.lock();
            host.findings.log(|| "the daemon starts".to_owned());
            host.events = (!host.is_away).then_some(LibvirtEvent::Connected).into_iter().collect();
        }
        let sensors = self.sensors.take().unwrap();
        self.daemon = Some(Daemon::start(&self.host, self.sys, sensors, &self.config, self.stops));
        self.look(false);
    }

    /// Lets time pass, until `is_done`.
    async fn run(&mut self, time: Duration, is_done: impl Fn(&Self) -> bool) {
        let until = Instant::now() + time;
        while !is_done(self) {
            let Some(daemon) = &mut self.daemon else { return };
            match daemon.step(until).await {
                Break::TimeIsUp => return,
                Break::Killed => self.exited(Exit::Killed).await,
                Break::Handled => {}
                Break::Ticked => self.look(true),
            }
            self.hear_answers();
        }
    }

    /// Reads what the daemon shows.
    fn look(&mut self, has_ticked: bool) {
        let Some(daemon) = &self.daemon else { return };
        let (view, mut host) = (daemon.view.borrow(), self.host.lock());
        let may_hold = view.status.mode == Mode::Enforce.to_string() && !self.is_paused_for_others;
        self.hands_off = (!may_hold).then(|| self.hands_off.unwrap_or_else(Instant::now));
        host.see(&view, may_hold && Instant::now() >= self.grace);
        if has_ticked {
            host.judge_tick(&view, self.hands_off);
        }
    }

    fn ask(&mut self, command: Command) {
        if self.daemon.is_none() {
            return;
        }
        let (now, (reply, answer)) = (Instant::now(), oneshot::channel());
        let hands_off = Duration::from_millis(self.config.policy.arbiter.after_command_ms);
        let request = match command {
            Command::Mode(mode) => Request::SetMode(mode, oneshot::channel().0),
            Command::Pause => Request::Pause(oneshot::channel().0),
            Command::Revert => {
                Request::Revert(self.host.lock().journal.keys().copied().max().unwrap_or(1), reply)
            }
            Command::Resume => {
                (self.is_paused_for_others, self.grace) = (false, now + 4 * TICK);
                self.clients.retain(|it| it.subject == "restore");
                Request::Resume(oneshot::channel().0)
            }
            Command::PauseAndRestore => {
                self.is_paused_for_others = true;
                let guests = self.expect_retries(None);
                self.clients.push(Client {
                    subject: "pause --restore",
                    asked: now,
                    binds_until: now + 99 * TICK,
                    guests,
                    answer,
                });
                Request::PauseAndRestore(reply)
            }
            Command::Restore(only) => {
                let guests = self.expect_retries(only);
                self.clients.push(Client {
                    subject: "restore",
                    asked: now,
                    binds_until: now + hands_off,
                    guests,
                    answer,
                });
                Request::Restore(only.map(id), reply)
            }
        };
        if matches!(command, Command::Mode(_) | Command::PauseAndRestore | Command::Restore(_)) {
            self.host.lock().guests.iter_mut().for_each(Guest::forgive_overrides);
        }
        self.daemon.as_mut().unwrap().request(request);
        self.look(false);
        self.hear_answers();
    }

    /// Returns the guests that a restore is about. Those whose knobs are going back must get a call at once.
    fn expect_retries(&self, only: Option<usize>) -> Vec<usize> {
        let (view, mut host) = (self.daemon.as_ref().unwrap().view.borrow(), self.host.lock());
        host.note_faults();
        // An unanswered call may hold up the others, and the daemon takes a while to learn that a guest can be reached again.
        let is_prompt = |guest: &Guest| {
            guest.watch.unreachable.max(guest.watch.unanswered).is_none_or(|at| at.elapsed() > 7 * TICK)
                && guest.fault.is_none()
        };
        let is_prompt = host.guests.iter().all(is_prompt) && host.armed.is_none();
        let due = Instant::now() + TICK / 2 + 20 * host.latency;
        let mut guests = Vec::new();
        for (n, guest) in
            host.guests.iter_mut().enumerate().filter(|(n, _)| only.is_none_or(|only| only == *n))
        {
            // libvirt's event of a guest's start may still be on its way.
            if guest.is_running && guest.watch.arrived.is_none_or(|at| at.elapsed() > TICK / 2) {
                guests.push(n);
            }
            let is_named =
                |knob: String| view.guests.get(&id(n)).is_some_and(|it| it.going_back.contains_key(&knob));
            if is_prompt
                && guest
                    .plugged()
                    .any(|(knob, it)| it.is_changed() && !it.is_replugged && is_named(knob.to_string()))
            {
                guest.watch.retry_due = guest.watch.retry_due.or(Some(due));
            }
        }
        if host.guests.iter().any(|it| it.watch.retry_due.is_some()) {
            host.findings.reach("a restore is repeated");
        }
        guests
    }

    fn hear_answers(&mut self) {
        self.clients.retain_mut(|client| {
            let answer = match client.answer.try_recv() {
                Ok(answer) => answer,
                Err(error) => return error == TryRecvError::Empty,
            };
            let mut host = self.host.lock();
            host.findings.log(|| format!("{} answers {answer:?}", client.subject));
            host.findings.reach(if answer.is_ok() { "a restore succeeds" } else { "a restore fails" });
            for &n in client.guests.iter().filter(|_| answer.is_ok() && Instant::now() < client.binds_until) {
                host.expect_back(n, client.subject, client.asked, |guest, knob| {
                    guest.watch.arrived < Some(client.asked) && !guest.knobs[&knob].is_replugged
                });
            }
            false
        });
    }

    /// Requires that a process which has ended with success has left no knob changed, or no temporary one.
    fn judge_exit(&self, subject: &str, since: Instant, is_final: bool) {
        let mut host = self.host.lock();
        for n in 0..host.guests.len() {
            host.expect_back(n, subject, since, |guest, knob| {
                // A vCPU may come back after the last look at it.
                (is_final || guest.is_temporary(knob)) && guest.knobs[&knob].plugged < Some(since)
            });
        }
    }

    async fn stop(&mut self, is_final: bool) {
        let Some(daemon) = &mut self.daemon else { return };
        let (since, is_young) = (Instant::now(), daemon.started.elapsed() < TICK);
        let exit = daemon.stop(!is_final).await;
        self.hear_answers();
        self.host.lock().findings.reach(if is_young { "a stop right after a start" } else { "a later stop" });
        if is_final && exit == Exit::Success {
            self.judge_exit("a final stop", since, true);
        } else if exit == Exit::Success {
            // `--restore=temporary` is still to come, but can do nothing without a record.
            let mut host = self.host.lock();
            for n in 0..host.guests.len() {
                host.expect_back(n, "a restart", since, |guest, knob| {
                    guest.watch.is_record_lost && guest.is_temporary(knob)
                });
            }
        }
        self.exited(exit).await;
    }

    fn end_process(&self, subject: &str, exit: Exit) {
        let mut host = self.host.lock();
        host.findings.log(|| format!("{subject} ends: {exit:?}"));
        host.process += 1;
        for guest in &mut host.guests {
            guest.is_forgotten();
            guest.is_listed = false;
        }
    }

    async fn exited(&mut self, exit: Exit) {
        let Some(daemon) = self.daemon.take() else { return };
        let (sensors, stops) = daemon.end();
        (*self.sensors, self.stops, self.hands_off) = (Some(sensors), stops, None);
        self.clients.clear();
        // Its connection to the helper closes.
        self.host.lock().guests.iter_mut().for_each(Guest::end_reservation);
        self.end_process("the daemon", exit);
        self.cleanups = self.cleanups.rotate_right(1);
        if self.cleanups & 1 == 1 {
            self.restore(RestoreScope::Temporary).await;
        }
    }

    async fn restore(&self, scope: RestoreScope) -> Exit {
        let (since, is_final) = (Instant::now(), scope == RestoreScope::All);
        let subject = if is_final { "--restore" } else { "--restore=temporary" };
        let exit = daemon::restore(&self.host, self.sys, scope).await;
        self.end_process(subject, exit);
        if exit == Exit::Success {
            self.judge_exit(subject, since, is_final);
        }
        exit
    }

    /// Ends all faults, and brings back what has left. Then retrying has to restore everything.
    async fn finish(&mut self, by_command: bool) {
        self.act(Action::Now(Event::FaultsEnd)).await;
        if !by_command {
            let is_final = self.cleanups & 6 == 6;
            self.stop(is_final).await;
        }
        let count = self.host.lock().guests.len();
        self.run(5 * TICK, |play| play.host.lock().guests.iter().all(|it| it.is_running || !it.is_listed))
            .await;
        for n in 0..count {
            let mut host = self.host.lock();
            if !host.guests[n].is_running {
                host.happen(Event::Guest(n, Incident::Arrives));
            }
            if host.guests[n].vcpus() < VCPUS {
                host.happen(Event::Guest(n, Incident::Vcpu));
            }
        }
        let since = Instant::now() + TICK;
        if by_command {
            self.retry_by_command().await;
        } else if self.restore(RestoreScope::All).await != Exit::Success {
            self.host.lock().findings.violate("--restore fails without a fault", String::new);
        }
        let mut host = self.host.lock();
        let subject = if by_command { "retrying by command" } else { "retrying by --restore" };
        for n in 0..count {
            host.expect_back(n, subject, since, |_, _| true);
            let (named, guest) = (host.on_record(n), &host.guests[n]);
            if !named.is_empty() && guest.plugged().all(|(_, it)| !it.is_changed()) {
                let of = if named.iter().any(|it| guest.knobs.contains_key(it)) {
                    ""
                } else {
                    " of a disk that is gone"
                };
                host.findings
                    .violate(&format!("{subject} leaves a record{of}"), || format!("g{n}: {named:?}"));
            }
        }
        if let Some(daemon) = self.daemon.take() {
            *self.sensors = Some(daemon.end().0);
        }
    }

    async fn retry_by_command(&mut self) {
        let is_clean = |play: &Self| {
            let host = play.host.lock();
            let has_record = |guest: &Guest| guest.record.as_ref().is_some_and(|xml| xml.contains("<knob"));
            host.guests
                .iter()
                .all(|guest| !has_record(guest) && guest.plugged().all(|(_, it)| !it.is_changed()))
        };
        self.act(Action::Start).await;
        for _ in 0..2 {
            self.act(Action::Ask(Command::PauseAndRestore)).await;
            self.run(8 * TICK, |play| play.clients.is_empty() && is_clean(play)).await;
            if is_clean(self) {
                return;
            }
        }
    }
}
