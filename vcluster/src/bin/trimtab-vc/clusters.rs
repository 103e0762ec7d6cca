//! The commands for long-lived clusters: `up`, `ls`, `ssh`, `park`, `unpark`, `checkpoint`, `restart` and `down`.

use crate::cli::UpArgs;
use crate::client::{Client, age, parked_text, restarted_text, time_left};
use crate::job;
use crate::output::{Failure, Output};
use crate::ssh::{Ssh, logged_in};
use nix::unistd::User;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::IsTerminal as _;
use trimtab_cli::shell;
use trimtab_cli::table::table;
use trimtab_client::bus::Bus;
use trimtab_vc::record::{Record, Stage};

pub(crate) async fn up(bus: &Bus, output: &Output, args: &UpArgs) -> Result<u8, Failure> {
    let client = Client::connect(bus).await?;
    let mut request = args.cluster.request(Some(args.name.clone()), Some(args.lifetime_s));
    request.dir = std::env::current_dir().ok();
    job::note_limits(output, &request);
    if args.cluster.dry_run {
        return job::plan(&client, output, &request).await;
    }
    let mut interrupted = std::pin::pin!(job::signals()?);
    let name = client.start(&request).await?;
    let record = tokio::select! {
        record = client.ready(output, &name) => record?,
        signal = &mut interrupted => {
            client.end(output, &name).await?;
            return Err(Failure::interrupted(signal));
        }
    };
    output.print(&record, || {
        format!("{}\nLog in: trimtab-vc ssh {name}    End it: trimtab-vc down {name}", nodes(&record))
    })?;
    tokio::select! {
        () = job::note_unusable_dir(&client, output, &request, &record) => Ok(0),
        signal = interrupted => Err(Failure::interrupted(signal)),
    }
}

fn nodes(record: &Record) -> String {
    let address = |address: Option<std::net::Ipv4Addr>| address.map(|it| it.to_string()).unwrap_or_default();
    let line = |node: &trimtab_vc::record::NodeRecord| {
        format!("{}  {}  on {}", node.name, address(node.address), node.host)
    };
    record.nodes.iter().map(line).collect::<Vec<_>>().join("\n")
}

fn user_name(uid: u32) -> String {
    User::from_uid(uid.into()).ok().flatten().map_or_else(|| uid.to_string(), |user| user.name)
}

pub(crate) async fn list(bus: &Bus, output: &Output) -> Result<u8, Failure> {
    let all = Client::connect(bus).await?.list().await?;
    let row = |record: &Record| {
        let left = match time_left(record) {
            None => "as long as its job".to_owned(),
            Some(_) if record.slurm => "until idle".to_owned(),
            Some(left) => left,
        };
        let checkpoint = record.checkpoints.whole.last().filter(|_| record.stage == Stage::Ready);
        let checkpoint = checkpoint.map(|it| format!(", checkpoint {} ago", age(it.at)));
        let Record { name, nodes, shape, image, .. } = record;
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        nodes.iter().for_each(|node| *counts.entry(&node.host).or_default() += 1);
        let hosts: Vec<String> = counts.iter().map(|(host, count)| format!("{host}:{count}")).collect();
        [
            name.clone(),
            user_name(record.owner),
            nodes.len().to_string(),
            shape.to_string(),
            image.clone(),
            record.to_string() + &checkpoint.unwrap_or_default(),
            left,
            hosts.join(" "),
        ]
    };
    let head = ["NAME", "OWNER", "NODES", "EACH", "IMAGE", "STATE", "STAYS", "HOSTS"].map(str::to_owned);
    output.print(&all, || table(std::iter::once(head).chain(all.iter().map(row))))?;
    Ok(0)
}

pub(crate) async fn ssh(
    bus: &Bus,
    output: &Output,
    name: &str,
    node: Option<&str>,
    command: &[OsString],
) -> Result<u8, Failure> {
    let client = Client::connect(bus).await?;
    let mut record = client.status(name).await?;
    if record.stage == Stage::Parked {
        return Err(parked_text(&record).into());
    }
    if record.stage != Stage::Ready {
        record = client.ready(output, name).await?;
        output.clear();
    }
    let ssh = Ssh::new(&record, &client.key(name).await?)?;
    let found = match node {
        Some(node) => record.nodes.iter().find(|found| found.name == node),
        None => record.nodes.first(),
    };
    let address = found.and_then(|node| node.address);
    let address =
        address.ok_or_else(|| format!("{name} has no such node yet; its nodes: {}", nodes(&record)))?;
    let mut login = ssh.command(address, std::io::stdin().is_terminal());
    let what = match command {
        [] => "exec \"$SHELL\" -l".to_owned(),
        words => shell::command(words.iter().map(|word| word.to_string_lossy())),
    };
    login.arg(logged_in(&what));
    let status = tokio::select! {
        status = login.status() => status.map_err(|error| format!("ssh: {error}"))?,
        why = client.wait_for_end(name) => return Err(why),
    };
    Ok(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1))
}

pub(crate) async fn park(bus: &Bus, output: &Output, name: &str) -> Result<u8, Failure> {
    let record = Client::connect(bus).await?.park(output, name).await?;
    output.print(&record, || parked_text(&record)).map(|()| 0)
}

pub(crate) async fn unpark(bus: &Bus, output: &Output, name: &str) -> Result<u8, Failure> {
    let record = Client::connect(bus).await?.unpark(output, name).await?;
    output.print(&record, || nodes(&record)).map(|()| 0)
}

pub(crate) async fn checkpoint(bus: &Bus, output: &Output, name: &str) -> Result<u8, Failure> {
    let record = Client::connect(bus).await?.checkpoint(output, name).await?;
    let text =
        || format!("{name} has a checkpoint, and goes on. To go back to it: trimtab-vc restart {name}");
    output.print(&record, text).map(|()| 0)
}

pub(crate) async fn restart(bus: &Bus, output: &Output, name: &str) -> Result<u8, Failure> {
    let record = Client::connect(bus).await?.restart(output, name).await?;
    output.print(&record, || format!("{}\n{}", restarted_text(&record), nodes(&record))).map(|()| 0)
}

pub(crate) async fn down(bus: &Bus, output: &Output, name: &str, discards: bool) -> Result<u8, Failure> {
    let client = Client::connect(bus).await?;
    if discards {
        client.end(output, name).await?;
    } else {
        client.ask_to_end(name).await?;
        let (gone, is_whole) =
            tokio::join!(client.wait_until_fetched(output, name), job::fetch_at_end(&client, output, name));
        gone?;
        if matches!(is_whole, Ok(false)) {
            return Err(format!("{name} has ended, but its job's results may be wrong or incomplete").into());
        }
    }
    output.clear();
    Ok(0)
}
