//! The store-only binary. It is `etcdutl` under that name, and `etcd` under any other.

use std::path::Path;
use std::process::ExitCode;

use fairlead_store_cli::version::Version;
use fairlead_store_cli::{etcd, etcdutl, telemetry};

fn main() -> ExitCode {
    let mut args = std::env::args_os();
    if args.next().is_some_and(|program| Path::new(&program).ends_with("etcdutl")) {
        return etcdutl::run(args.collect());
    }
    let code = etcd::run(args.collect(), &Version::of_store(option_env!("FAIRLEAD_COMMIT")));
    telemetry::flush();
    code
}
