//! The user's side of data sets (`trimtab_vc::data`).

pub(crate) mod server;
mod spec;

pub(crate) use spec::{Spec, check_unchanged};

use crate::client::Client;
use crate::output::Failure;
use std::time::Duration;
use trimtab_vc::data::DataSet;
use trimtab_vc::record::{Record, Stage};

/// How often a job is looked at. Its user is not told of a shorter wait for data.
const LOOK: Duration = Duration::from_secs(5);

/// Tries each file, and finds its size.
pub(crate) async fn resolve(client: &Client, specs: &[Spec]) -> Result<Vec<DataSet>, Failure> {
    let mut sets = Vec::new();
    for spec in specs {
        sets.push(spec.resolve(&client.data_offer().await?.filters).await?);
    }
    Ok(sets)
}

/// Runs forever. When the job waits for its data sets, it serves them again, or says why not.
pub(crate) async fn attend<T>(client: &Client, record: &Record, note: impl Fn(&str)) -> T {
    let (name, mut was_starved, mut told) = (&record.name, false, String::new());
    while !record.data.sets.is_empty() {
        tokio::time::sleep(LOOK).await;
        let now = client.status(name).await.ok();
        let starved =
            now.filter(|it| it.data.is_starved && !matches!(it.stage, Stage::Parking | Stage::Parked));
        if let (true, Some(now)) = (std::mem::replace(&mut was_starved, starved.is_some()), starved) {
            let revive = async {
                if server::answers(client, &now).await? {
                    return Err("a host cannot read them; its system log says why".to_owned().into());
                }
                server::spawn(&client.bus, name).await
            };
            let text = revive.await.map_or_else(
                |why| format!("{name} waits for its data sets: {}", why.text()),
                |()| format!("the data sets of {name} are served again"),
            );
            if told != text {
                note(&text);
            }
            told = text;
            was_starved = false;
        }
    }
    std::future::pending().await
}
