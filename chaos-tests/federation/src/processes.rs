//! The [`Machine`] of real processes on loopback. The kernel kills them when the thread that started them ends.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use fairlead_assembly::StoreFlags;
use fairlead_chaos_tests::cluster::process::Port;
use rustix::process::{Pid, Signal, kill_process};

use crate::Machine;

/// Runs the current executable, with a log for each process. Dropping it kills them.
pub struct Processes {
    logs: PathBuf,
    children: RefCell<BTreeMap<String, Child>>,
    ports: RefCell<Vec<Port>>,
}

impl Processes {
    /// With the logs in this directory.
    pub fn new(logs: &Path) -> Processes {
        Processes { logs: logs.into(), children: RefCell::default(), ports: RefCell::default() }
    }
}

fn end(mut child: Child) {
    drop((child.kill(), child.wait()));
}

impl Machine for Processes {
    fn lease(&self) -> Duration {
        Duration::from_secs(16)
    }

    fn address(&self) -> anyhow::Result<SocketAddr> {
        let port = Port::reserve()?;
        let address = port.address().into();
        self.ports.borrow_mut().push(port);
        Ok(address)
    }

    fn start_store(&self, directory: &Path) -> anyhow::Result<String> {
        let (clients, peers) = (format!("http://{}", self.address()?), format!("http://{}", self.address()?));
        let mut flags = StoreFlags::default();
        flags.data_dir(&directory.join("store")).client_url(&clients).peer_url(&peers).set("unsafe-no-fsync", "true");
        self.start("store", "store", &flags.initial_cluster(&format!("default={peers}")).strings())?;
        Ok(clients)
    }

    fn start(&self, name: &str, command: &str, flags: &[String]) -> anyhow::Result<()> {
        let spawn = || {
            let log = File::options().create(true).append(true).open(self.logs.join(format!("{name}.log")))?;
            let mut process = Command::new(std::env::current_exe()?);
            process.args(["supervised", &std::process::id().to_string(), "--"]).args(command.split(' ')).args(flags);
            process.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()
        };
        self.children.borrow_mut().insert(name.into(), spawn().with_context(|| format!("cannot start {name}"))?);
        Ok(())
    }

    fn kill(&self, name: &str) {
        self.children.borrow_mut().remove(name).into_iter().for_each(end);
    }

    fn set_paused(&self, name: &str, is_paused: bool) {
        if self.failure(name).is_none()
            && let Some(child) = self.children.borrow().get(name)
        {
            let _ = kill_process(Pid::from_child(child), if is_paused { Signal::STOP } else { Signal::CONT });
        }
    }

    fn failure(&self, name: &str) -> Option<String> {
        Some(self.children.borrow_mut().get_mut(name)?.try_wait().ok()??.to_string())
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        self.children.take().into_values().for_each(end);
    }
}
