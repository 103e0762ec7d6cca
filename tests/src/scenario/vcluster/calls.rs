//! A user's programs that call Trimtab's services too often, or with too much. They run inside a test host, on its system bus.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use zbus::Connection;

const REQUEST: &str = r#"{"nodes": 2, "shape": {"vcpus": 1, "memory_mib": 128}, "image": "mpi"}"#;

/// The calls that are open to every user, the last three of trimtabd.
const OPEN_CALLS: usize = 9;

async fn call(bus: &Connection, number: usize, text: &str, cluster: &str) -> zbus::Result<()> {
    let (name, path, vc) =
        (Some("org.trimtab1.vcluster"), "/org/trimtab1/vcluster", Some("org.trimtab1.VCluster"));
    let (daemon, top) = (Some("org.trimtab1"), "/org/trimtab1");
    let standard = |name: &str| format!("org.freedesktop.DBus.{name}");
    let reply = match number % OPEN_CALLS {
        0 => bus.call_method(name, path, vc, "Plan", &(text,)).await,
        1 => bus.call_method(name, path, vc, "Start", &(text,)).await,
        2 => bus.call_method(name, path, vc, "List", &()).await,
        3 => bus.call_method(name, path, vc, "Watch", &(cluster, 0_u64)).await,
        4 => bus.call_method(name, path, vc, "Key", &(cluster,)).await,
        5 => bus.call_method(name, path, Some(&*standard("Introspectable")), "Introspect", &()).await,
        6 => bus.call_method(daemon, top, Some(&*standard("ObjectManager")), "GetManagedObjects", &()).await,
        7 => bus.call_method(daemon, top, Some("org.trimtab1.Manager"), "Pause", &()).await,
        _ => bus.call_method(daemon, top, Some("org.trimtab1.Manager"), "GetGuest", &(text,)).await,
    };
    reply.map(drop)
}

/// Has so many clients repeat the open calls, about `cluster` where they need one. Prints how many were answered, and how many were
/// refused for their rate.
async fn repeat(clients: usize, time: Duration, cluster: &str) -> zbus::Result<()> {
    let (end, mut all) = (Instant::now() + time, JoinSet::new());
    for number in 0..clients {
        let (bus, cluster) = (Connection::system().await?, cluster.to_owned());
        all.spawn(async move {
            let mut outcomes = BTreeMap::<_, u64>::new();
            while Instant::now() < end {
                let outcome = call(&bus, number, REQUEST, &cluster).await;
                let is_refused = outcome.is_err_and(|why| why.to_string().contains("too many calls"));
                *outcomes.entry(is_refused).or_default() += 1;
            }
            outcomes
        });
    }
    let outcomes = all.join_all().await;
    let sum = |is_refused| outcomes.iter().filter_map(|it| it.get(&is_refused)).sum::<u64>();
    println!("{} {}", sum(false), sum(true));
    Ok(())
}

/// Sends trimtab-vcd and trimtabd a request of so many bytes. Prints the seconds until each has answered, and its answer.
async fn once(bytes: usize) -> zbus::Result<()> {
    let (bus, text) = (Connection::system().await?, "a".repeat(bytes));
    for number in [0, OPEN_CALLS - 1] {
        let begin = Instant::now();
        let outcome = call(&bus, number, &text, "").await.err().map(|why| why.to_string());
        println!("{:.4} {:.200}", begin.elapsed().as_secs_f64(), outcome.unwrap_or_default());
    }
    Ok(())
}

/// What the programs do.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum Calls {
    /// Repeat every call that is open to all
    Repeat {
        /// Number of connections
        clients: usize,
        /// For how long
        seconds: u64,
        /// A cluster of another user
        cluster: String,
    },
    /// Send each service one large request
    Once {
        /// Its size
        bytes: usize,
    },
}

impl Calls {
    /// Makes the calls.
    ///
    /// # Errors
    /// The bus cannot be reached.
    pub fn make(&self) -> zbus::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        match self {
            Self::Repeat { clients, seconds, cluster } => {
                runtime.block_on(repeat(*clients, Duration::from_secs(*seconds), cluster))
            }
            Self::Once { bytes } => runtime.block_on(once(*bytes)),
        }
    }
}
