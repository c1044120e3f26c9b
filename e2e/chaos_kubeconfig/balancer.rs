//! A run behind a load balancer, one of whose two apiservers hangs.

use std::net::SocketAddr;

use fairlead_test_support::endpoints::HOLD;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::{assert_clean, records, run, start};

/// After `hang`, every second connection so far stays open and silent. New ones work, as after a failed health check.
async fn balance(listener: TcpListener, server: SocketAddr, hang: CancellationToken) {
    let mut tasks = JoinSet::new();
    for number in 0_u32.. {
        let (mut client, _) = listener.accept().await.unwrap();
        let hang = if number % 2 == 1 && !hang.is_cancelled() { hang.clone() } else { CancellationToken::new() };
        tasks.spawn(async move {
            let mut server = TcpStream::connect(server).await.unwrap();
            client.set_nodelay(true).and(server.set_nodelay(true)).unwrap();
            if hang.run_until_cancelled(tokio::io::copy_bidirectional(&mut client, &mut server)).await.is_none() {
                std::future::pending::<()>().await;
            }
        });
    }
}

#[tokio::test]
async fn hung_connections_of_the_load_are_a_gap() {
    let (cluster, _directory) = start().await;
    let server = cluster.client("user").await.unwrap().server.trim_start_matches("https://").parse().unwrap();
    let (listener, hang) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), CancellationToken::new());
    let kubeconfig =
        cluster.pki().kubeconfig("balanced", &cluster.pki().admin, listener.local_addr().unwrap()).unwrap();
    let mut balancer = JoinSet::new();
    balancer.spawn(balance(listener, server, hang.clone()));

    let mut run = run(&kubeconfig, Some(HOLD), &[]);
    records(&mut run, &["modified"], 10).await;
    hang.cancel();
    run.until(|run| run.read("output").contains("connections do not serve, but a new one does")).await;
    run.finish(0, &["writes have stopped", "writes resumed after a gap"]).await;
    let output = run.read("output");
    let longest: u64 = output.split("longest gap ").nth(1).unwrap().split(' ').next().unwrap().parse().unwrap();
    assert!(longest > 5_000 && run.saved("jsonl").contains(r#""kind":"gap""#), "{output}");
    assert_clean(cluster).await;
}
