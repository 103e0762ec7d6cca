//! Switches the machine off through systemd-logind (org.freedesktop.login1(5)).

use std::time::Duration;
use tokio::time::timeout;
use trimtab_client::bus::Bus;
use zbus::fdo;

const TIMEOUT: Duration = Duration::from_secs(10);

/// What, who, why, mode, uid and pid.
type Inhibitor = (String, String, String, String, u32, u32);

#[zbus::proxy(
    interface = "org.freedesktop.login1.Manager",
    default_service = "org.freedesktop.login1",
    default_path = "/org/freedesktop/login1"
)]
pub(super) trait Logind {
    fn list_inhibitors(&self) -> zbus::Result<Vec<Inhibitor>>;
    fn can_power_off(&self) -> zbus::Result<String>;
    fn power_off(&self, interactive: bool) -> zbus::Result<()>;
}

/// Checks that nothing keeps the machine from going off.
pub(super) async fn ask(bus: Bus) -> Result<LogindProxy<'static>, String> {
    timeout(TIMEOUT, try_ask(&bus)).await.map_err(|_| "logind does not answer")?
}

/// Switches the machine off, unless it has guests: logind does not know of them, and the control loop's list may be a tick old.
pub(super) async fn switch_off(
    bus: Bus,
    guests: impl Future<Output = Result<usize, String>>,
) -> Result<(), String> {
    let logind = ask(bus).await?;
    if guests.await? > 0 {
        return Err("a guest has started".to_owned());
    }
    match timeout(TIMEOUT, logind.power_off(false)).await {
        Ok(Err(error)) if is_refusal(&error) => Err(format!("logind: {error}")),
        // The shutdown may swallow the answer. The host must not take guests then.
        _ => Ok(()),
    }
}

fn is_refusal(error: &zbus::Error) -> bool {
    match error {
        zbus::Error::FDO(error) => !matches!(**error, fdo::Error::NoReply(_)),
        error => matches!(error, zbus::Error::MethodError(..)),
    }
}

async fn try_ask(bus: &Bus) -> Result<LogindProxy<'static>, String> {
    let failed = |error: zbus::Error| format!("logind: {error}");
    let connection = bus.builder().build().await.map_err(failed)?;
    let logind = LogindProxy::new(&connection).await.map_err(failed)?;
    // logind itself lets root pass inhibitors.
    for (what, who, why, mode, ..) in logind.list_inhibitors().await.map_err(failed)? {
        if mode.starts_with("block") && what.split(':').any(|it| it == "shutdown") {
            return Err(format!("{who} inhibits shutdown: {why}"));
        }
    }
    if logind.can_power_off().await.map_err(failed)? != "yes" {
        return Err("somebody is logged in, or trimtab-power.rules is not installed".to_owned());
    }
    Ok(logind)
}
