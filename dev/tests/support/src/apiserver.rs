//! An apiserver process, ours or upstream's.

use std::cell::RefCell;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Result, ensure};
use fairlead_chaos_tests::cluster::process::Port;
use tokio::process::{Child, Command};

/// The bearer token of the administrator.
pub const ADMIN: &str = "admin-token";

/// The file of static tokens that [`Process`] passes, in its directory.
pub const TOKENS: &str = "tokens";

/// Writes [`TOKENS`] with the administrator alone.
pub fn write_tokens(directory: &Path) -> std::io::Result<()> {
    fs::write(directory.join(TOKENS), format!("{ADMIN},admin,1,system:masters\n"))
}

/// It is killed when it is dropped.
pub struct Process {
    child: RefCell<Child>,
    log: PathBuf,
}

impl Process {
    /// Adds the flags for the port, the store and the tokens to `command`, and starts it in `directory`.
    pub fn spawn(command: &mut Command, directory: &Path, port: &Port, store_url: &str) -> Result<Process> {
        let log = directory.join("log");
        command.arg("--bind-address=127.0.0.1").arg(format!("--secure-port={}", port.address().port()));
        command.arg(format!("--etcd-servers={store_url}")).arg(format!("--token-auth-file={TOKENS}"));
        command.current_dir(directory).kill_on_drop(true).stdin(Stdio::null()).stderr(File::create(&log)?);
        Ok(Process { child: RefCell::new(command.spawn()?), log })
    }

    /// Waits until it is ready and has created the namespace `default`. `is_served` gets a path as the administrator.
    pub async fn ready(&self, patience: Duration, is_served: impl AsyncFn(&str) -> bool) -> Result<()> {
        let has_exited = || self.child.borrow_mut().try_wait().unwrap().is_some();
        for path in ["/readyz", "/api/v1/namespaces/default"] {
            let has_ended = crate::wait::within(patience, async || has_exited() || is_served(path).await).await;
            ensure!(has_ended && !has_exited(), "{path} is not served: {}", self.log());
        }
        Ok(())
    }

    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap()).into_owned()
    }

    pub async fn kill(self) {
        self.child.into_inner().kill().await.unwrap();
    }
}
