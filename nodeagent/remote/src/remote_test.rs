//! Runtimes that are missing or hang.

use std::time::Duration;

use fairlead_cri::{Error, Runtime as _};
use tokio::net::UnixListener;

use crate::Remote;

#[tokio::test]
async fn a_missing_runtime_is_unavailable_and_a_silent_one_times_out() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("cri.sock");
    let remote = Remote::connect(format!("unix://{}", socket.display()));
    let error = remote.stop_sandbox("a").await.unwrap_err();
    assert!(matches!(&error, Error::Unavailable(text) if text.contains("cri.sock")), "{error:?}");

    let _silent = UnixListener::bind(&socket).unwrap();
    let remote = remote.with_request_timeout(Duration::from_millis(50));
    // The event stream's failed attempt may be reported to one more call.
    let errors = [remote.version().await.unwrap_err(), remote.version().await.unwrap_err()];
    assert!(matches!(errors[1], Error::Timeout(_)), "{errors:?}");
}
