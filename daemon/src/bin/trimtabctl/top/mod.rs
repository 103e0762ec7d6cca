//! `trimtabctl top`: a live view of guests and decisions.
//!
//! Polling the daemon, reading keys and drawing run independently, so the keys still work when the daemon hangs.

mod app;
mod draw;

use crate::cli::TopArgs;
use crate::exit::{Failure, Kind};
use crate::output::Output;
use crate::{cluster, json};
use app::{Action, App, Snapshot};
use ratatui::crossterm::event::{self, Event, KeyEventKind};
use std::io::IsTerminal;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use trimtab_client::bus::Bus;
use trimtab_client::{Client, ClientError, HistoryQuery};

/// Number of decisions to fetch, enough to fill a screen.
const DECISIONS: u32 = 50;
/// How long the key thread waits before it checks whether it should end.
const KEY_POLL: Duration = Duration::from_millis(100);

/// Input to the drawing loop.
enum Update {
    Snapshot(Result<Box<Snapshot>, String>),
    Key(event::KeyEvent),
    Resize,
    Done(String),
}

/// Runs until `q`, or until `args.count` snapshots are done.
pub(crate) async fn run(bus: &Bus, output: &Output, args: &TopArgs) -> Result<(), Failure> {
    // Fail before taking over the terminal if there is no daemon.
    let client = Client::connect(bus).await?;
    let first = fetch(&client).await?;
    if output.json {
        return lines(client, output, args, first).await;
    }
    if !std::io::stdout().is_terminal() {
        let message = "top needs a terminal; try --json".to_owned();
        return Err(Failure { kind: Kind::Usage, message });
    }
    let mut terminal = ratatui::try_init()?;
    let result = screen(&mut terminal, bus, client, output, args, first).await;
    ratatui::try_restore()?;
    result
}

async fn fetch(client: &Client) -> Result<Box<Snapshot>, ClientError> {
    let query = HistoryQuery { guest: None, since: None, limit: DECISIONS };
    let (status, objects, decisions, mut moves) =
        tokio::try_join!(client.status(), client.objects(), client.decisions(query), client.moves(query))?;
    moves.retain(|it| it.seconds.is_none());
    let cluster_summary = cluster::summary(&objects.cluster, &objects.peers);
    Ok(Box::new(Snapshot { status, guests: objects.guests, decisions, cluster_summary, moves }))
}

/// Prints one line of JSON per snapshot.
async fn lines(client: Client, output: &Output, args: &TopArgs, first: Box<Snapshot>) -> Result<(), Failure> {
    let mut snapshot = first;
    let mut snapshots = 1;
    loop {
        output.line(&serde_json::json!({
            "status": snapshot.status,
            "guests": snapshot.guests.iter().map(json::guest).collect::<Vec<_>>(),
            "moves": snapshot.moves,
            "decisions": snapshot.decisions.iter().map(json::decision).collect::<Vec<_>>(),
        }))?;
        if args.count.is_some_and(|count| snapshots >= count) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_secs_f64(args.interval)).await;
        snapshot = fetch(&client).await?;
        snapshots += 1;
    }
}

async fn screen(
    terminal: &mut ratatui::DefaultTerminal,
    bus: &Bus,
    client: Client,
    output: &Output,
    args: &TopArgs,
    first: Box<Snapshot>,
) -> Result<(), Failure> {
    let (updates, mut inbox) = mpsc::unbounded_channel();
    let keys = KeyThread::start(updates.clone());
    let poller = tokio::spawn(poll_daemon(bus.clone(), client.clone(), args.interval, updates.clone()));
    let mut app = App::new(bus.described(), output.color);
    app.update(Ok(first));
    let mut snapshots = 1;
    let result = loop {
        if let Err(error) = terminal.draw(|frame| draw::draw(frame, &app)) {
            break Err(error.into());
        }
        if args.count.is_some_and(|count| snapshots >= count) {
            break Ok(());
        }
        match inbox.recv().await {
            None => break Ok(()),
            Some(Update::Resize) => {}
            Some(Update::Done(text)) => app.message = text,
            Some(Update::Snapshot(result)) => {
                snapshots += 1;
                app.update(result);
            }
            Some(Update::Key(key)) => match app.key(key) {
                Some(Action::Quit) => break Ok(()),
                Some(Action::Pause(pause)) => {
                    tokio::spawn(set_paused(client.clone(), pause, updates.clone()));
                }
                None => {}
            },
        }
    };
    poller.abort();
    drop(keys);
    result
}

/// Fetches a snapshot every `interval` seconds, reconnecting if the bus was lost.
async fn poll_daemon(bus: Bus, mut client: Client, interval: f64, updates: mpsc::UnboundedSender<Update>) {
    loop {
        tokio::time::sleep(Duration::from_secs_f64(interval)).await;
        let mut result = fetch(&client).await;
        if matches!(result, Err(ClientError::NoBus { .. })) {
            result = match Client::connect(&bus).await {
                Ok(new) => {
                    client = new;
                    fetch(&client).await
                }
                Err(error) => Err(error),
            };
        }
        if updates.send(Update::Snapshot(result.map_err(|error| error.to_string()))).is_err() {
            return;
        }
    }
}

async fn set_paused(client: Client, pause: bool, updates: mpsc::UnboundedSender<Update>) {
    let result = match pause {
        true => client.write(client.manager().pause()).await,
        false => client.write(client.manager().resume()).await,
    };
    let text = match (result, pause) {
        (Ok(()), true) => "paused".to_owned(),
        (Ok(()), false) => "resumed".to_owned(),
        (Err(error), _) => error.to_string(),
    };
    // Fails only after the user has quit.
    let _ = updates.send(Update::Done(text));
}

/// Reads keys until dropped.
struct KeyThread {
    stop: Arc<AtomicBool>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl KeyThread {
    fn start(updates: mpsc::UnboundedSender<Update>) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let thread = std::thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                // A read error means that the terminal is gone. Send `q`, because dropping this sender would not end the loop.
                let update = match event::poll(KEY_POLL).and_then(|ready| ready.then(event::read).transpose())
                {
                    Ok(None) => continue,
                    Ok(Some(Event::Key(key))) if key.kind == KeyEventKind::Press => Update::Key(key),
                    Ok(Some(Event::Resize(..))) => Update::Resize,
                    Ok(Some(_)) => continue,
                    Err(_) => {
                        let quit = event::KeyEvent::from(event::KeyCode::Char('q'));
                        let _ = updates.send(Update::Key(quit));
                        return;
                    }
                };
                if updates.send(update).is_err() {
                    return;
                }
            }
        });
        Self { stop, thread: Some(thread) }
    }
}

impl Drop for KeyThread {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // A panic of the thread has been printed already.
            let _ = thread.join();
        }
    }
}
