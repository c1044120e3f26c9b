//! Kubernetes clients that know nothing of Fairlead: kube-rs, Python's `kubernetes` and client-go, a program each, unchanged
//! against two apiservers on a store of three members, over HTTPS with client certificates.
//!
//! Each does what its users do: typed and dynamic objects, pages, patches, server-side apply, conflicts, custom resources. And
//! each follows an object that changes all the time while one apiserver after the other is restarted: every state that was
//! acknowledged must be seen, once and in order. What talks to a program of another language is in [`conversation`].

mod conversation;
mod go;
mod kube_rs;
mod python;
mod stage;

use stage::Stage;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kube_rs_follows_and_reconciles_through_a_rolling_restart() -> anyhow::Result<()> {
    kube_rs::build().await?;
    kube_rs::play(&Stage::set().await?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_s_client_misses_nothing_in_a_rolling_restart() -> anyhow::Result<()> {
    let python = python::environment().await?;
    python::play(&python, &Stage::set().await?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_go_s_informers_and_leaders_do_not_notice_a_rolling_restart() -> anyhow::Result<()> {
    match go::program().await? {
        Some(program) => go::play(&program, &Stage::set().await?).await,
        None => {
            fairlead_dev::skip!("there is no Go here that is new enough");
            Ok(())
        }
    }
}
