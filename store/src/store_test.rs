//! A member that is built and does not run yet.

use super::*;

/// Its first clients were refused as a learner's are, which no client tries again.
#[tokio::test]
async fn a_member_that_has_no_membership_yet_is_no_learner() {
    let folder = tempfile::tempdir().expect("a folder");
    let config = Config {
        data_dir: folder.path().join("member"),
        listen_client_urls: vec![Url::localhost(0)],
        listen_peer_urls: vec![Url::localhost(0)],
        ..Config::default()
    };
    let store = Store::build(config).await.expect("it is built");
    let status = store.running.handle.status();
    assert_eq!((status.last_index, status.learner), (0, false));
    let backup = store.context.confirm_state_is_whole().await.expect_err("an empty state is no backup");
    assert!(backup.message().contains("has not caught up"), "{backup}");
    let over = CancellationToken::new();
    over.cancel();
    store.run(over).await.expect("it ends in order");
}
