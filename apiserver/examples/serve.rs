//! An apiserver with kube-apiserver's flags, without the rest of the house: what `fairlead apiserver` does, quicker to build.
//!
//! ```sh
//! etcd --data-dir /tmp/etcd &
//! cargo run -p fairlead-apiserver --example serve -- --etcd-servers=http://127.0.0.1:2379 --cert-dir=/tmp/pki --secure-port=0
//! kubectl --kubeconfig /tmp/pki/admin.kubeconfig get namespaces
//! ```

use std::process::ExitCode;

use fairlead_apiserver::config::{Config, Request};
use fairlead_apiserver::process::Process;
use tokio_util::sync::CancellationToken;

#[tokio::main]
async fn main() -> ExitCode {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let process = match Config::parse(std::env::args_os().skip(1)) {
        Ok(Request::Show(text)) => {
            print!("{text}");
            return ExitCode::SUCCESS;
        }
        Ok(Request::Serve(config)) => Process::build(*config).map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    };
    let process = match process {
        Ok(process) => process,
        Err(error) => {
            eprintln!("error: {error}");
            return ExitCode::FAILURE;
        }
    };
    let shutdown = CancellationToken::new();
    let interrupted = async {
        if tokio::signal::ctrl_c().await.is_ok() {
            shutdown.cancel();
        }
    };
    tokio::join!(process.run(shutdown.clone()), interrupted);
    ExitCode::SUCCESS
}
