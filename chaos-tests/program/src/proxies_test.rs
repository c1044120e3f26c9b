//! What the faults rely on in a replica's proxies: they strike at a marker, and at nothing before it.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use fairlead_chaos_tests::cluster::proxy::{ClientProxies, Flow};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

/// The proxies, and the client's and the member's end of a connection through them.
async fn connected() -> (ClientProxies, TcpStream, TcpStream) {
    let member = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = SocketAddrV4::new(Ipv4Addr::LOCALHOST, member.local_addr().unwrap().port());
    let proxies = ClientProxies::start(&[address]).await.unwrap();
    let client = TcpStream::connect(proxies.urls()[0].trim_start_matches("http://")).await.unwrap();
    (proxies, client, member.accept().await.unwrap().0)
}

async fn until_held(proxies: &ClientProxies, flow: Flow) {
    while !proxies.is_holding(flow) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn requests_pass_until_the_marker_and_are_delivered_later() {
    let (proxies, mut client, mut member) = connected().await;
    proxies.hold_from(vec![b"17:".to_vec()], Flow::Requests);
    client.write_all(b"get").await.unwrap();
    member.read_exact(&mut [0; 3]).await.unwrap();
    client.write_all(b"put 17:").await.unwrap();
    until_held(&proxies, Flow::Requests).await;
    assert_eq!(member.try_read(&mut [0]).unwrap_err().kind(), io::ErrorKind::WouldBlock);
    proxies.heal();
    member.read_exact(&mut [0; 7]).await.unwrap();
}

#[tokio::test]
async fn the_response_to_the_marker_is_lost_in_a_reset() {
    let (proxies, mut client, mut member) = connected().await;
    proxies.hold_from(vec![b"17:".to_vec()], Flow::Responses);
    client.write_all(b"17:").await.unwrap();
    member.read_exact(&mut [0; 3]).await.unwrap();
    member.write_all(b"ok").await.unwrap();
    until_held(&proxies, Flow::Responses).await;
    proxies.reset();
    assert_eq!(client.read_u8().await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    assert_eq!(proxies.resets(), 1);
}
