//! A whole cluster as `fairlead demo` starts it, gone with the test.

use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

/// The transcripts are about the apiserver, and write the statuses of workloads themselves.
const CONTROLLERS: &str = "serviceaccount,serviceaccount-token,root-ca-cert-publisher,clusterrole-aggregation,namespace,\
                           garbagecollector,validatingadmissionpolicy-status";

/// See above.
pub(crate) struct Cluster {
    demo: Child,
    /// Of somebody who may do everything.
    pub(crate) kubeconfig: PathBuf,
}

impl Cluster {
    /// Returns when it serves. `store` is a program instead of our own.
    pub(crate) fn start(store: Option<&str>) -> Cluster {
        let mut command = Command::new(env!("CARGO_BIN_EXE_fairlead"));
        command
            .args(["demo", "--nodes", "0", "--controllers", CONTROLLERS])
            .stdin(Stdio::null())
            .stdout(Stdio::piped());
        command.args(["--store-binary", "../e2e/patient-store.sh"]);
        match store {
            Some(program) => command.env("STORE_PROGRAM", program),
            None => command.env("STORE_PROGRAM", env!("CARGO_BIN_EXE_fairlead")).env("STORE_ROLE", "store"),
        };
        let mut demo = command.spawn().unwrap();
        let mut lines = BufReader::new(demo.stdout.take().unwrap()).lines().map_while(Result::ok);
        let mut said = Vec::new();
        let kubeconfig = loop {
            let Some(line) = lines.next() else { panic!("the demo has not started: {said:#?}") };
            match line.strip_prefix("ok kubectl export KUBECONFIG=") {
                Some(path) => break PathBuf::from(path),
                None => said.push(line),
            }
        };
        // It goes on telling, and ends when nobody listens.
        std::thread::spawn(move || lines.for_each(|line| println!("{line}")));
        Cluster { demo, kubeconfig }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let pid = self.demo.id().try_into().ok().and_then(Pid::from_raw);
        // Where that fails it has ended, and its guard has taken the rest along.
        let _gone = pid.map(|pid| kill_process(pid, Signal::TERM));
        drop(self.demo.wait());
    }
}
