//! Delays the machine's shutdown with an inhibitor lock of systemd-logind, until the pods are terminated.
//!
//! Any local user can send a signal, so a signal only makes the agent query logind. Source: org.freedesktop.login1(5).

pub(crate) mod bus;

use std::convert::Infallible;
use std::time::Duration;
use std::{fs, io};

use tokio::time::{sleep, timeout};

use self::bus::{Bus, CALL_TIMEOUT, Object};
use crate::host::NodeHost;
use crate::node::NodeEvents;

const LOGIND: Object = ["org.freedesktop.login1", "/org/freedesktop/login1", "org.freedesktop.login1.Manager"];
const SYSTEMD: Object = ["org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager"];
const RULE: &str = "type='signal',sender='org.freedesktop.login1',member='PrepareForShutdown'";
const DROP_INS: &str = "/run/systemd/logind.conf.d";
const RETRY_DELAY: Duration = Duration::from_secs(10);

async fn connect() -> io::Result<Bus> {
    timeout(CALL_TIMEOUT, Bus::connect(RULE)).await?
}

async fn property(bus: &mut Bus, name: &str) -> io::Result<u64> {
    bus.call([LOGIND[0], LOGIND[1], "org.freedesktop.DBus.Properties"], "Get", &[LOGIND[2], name], None)
        .await?
        .property()
}

async fn allows(bus: &mut Bus, delay: Duration) -> io::Result<bool> {
    Ok(Duration::from_micros(property(bus, "InhibitDelayMaxUSec").await?) >= delay)
}

/// logind waits 5 seconds by default.
async fn raise_limit(delay: Duration) -> io::Result<()> {
    let mut bus = connect().await?;
    if allows(&mut bus, delay).await? {
        return Ok(());
    }
    fs::create_dir_all(DROP_INS)?;
    // The name sorts after that of unattended-upgrades' file.
    fs::write(
        format!("{DROP_INS}/zz-fairlead.conf"),
        format!("[Login]\nInhibitDelayMaxSec={}\n", delay.as_secs_f64().ceil()),
    )?;
    bus.call(SYSTEMD, "KillUnit", &["systemd-logind.service", "main"], Some(rustix::process::Signal::HUP.as_raw()))
        .await?;
    for _ in 0..20 {
        if allows(&mut bus, delay).await? {
            return Ok(());
        }
        sleep(Duration::from_millis(500)).await;
    }
    Err(io::Error::other("another file of logind.conf overrides it"))
}

async fn wait_until(bus: &mut Bus, is_shutting_down: bool) -> io::Result<()> {
    while (property(bus, "PreparingForShutdown").await? != 0) != is_shutting_down {
        bus.signal().await?;
    }
    Ok(())
}

async fn guard(host: &NodeHost, events: &NodeEvents) -> io::Result<Infallible> {
    let (mut bus, periods) = (connect().await?, &host.config.shutdown_periods);
    if let Err(error) = raise_limit(periods.values().sum()).await {
        tracing::warn!(%error, "cannot raise logind's InhibitDelayMaxSec; pods may get less time at a shutdown");
    }
    loop {
        wait_until(&mut bus, false).await?;
        host.pods.cancel_shutdown();
        let lock = bus
            .call(LOGIND, "Inhibit", &["shutdown", "fairlead", "Terminating the node's pods", "delay"], None)
            .await?
            .descriptor;
        wait_until(&mut bus, true).await?;
        tracing::info!("the machine is shutting down; terminating pods");
        events.normal("Shutdown", "Shutdown manager detected shutdown event".into());
        host.pods.shut_down(periods).await;
        drop(lock);
    }
}

/// Never returns.
pub(crate) async fn run(host: NodeHost, events: NodeEvents) {
    let mut last = String::new();
    loop {
        let Err(error) = guard(&host, &events).await;
        if std::mem::replace(&mut last, error.to_string()) != last {
            tracing::warn!(%error, "graceful node shutdown cannot reach systemd-logind; retrying");
        }
        sleep(RETRY_DELAY).await;
    }
}
