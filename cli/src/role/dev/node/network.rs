//! Connects a node's network namespace to the host's loopback in user space.
//!
//! A socket stays in the namespace of the thread that created it. One thread of the init stays in the host's, so the init can
//! accept on one side and connect on the other:
//!
//! | accepts | connects to |
//! |---|---|
//! | the apiserver's port on the node's loopback, and the `kubernetes` Service | the apiserver |
//! | the agent's port on the host's loopback | the agent |
//! | a proxy port on the node's loopback | registries, for image pulls |

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use nix::sched::{CloneFlags, unshare};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::proxy;

/// For each listener; more are closed at once.
const CONNECTIONS_MAX: usize = 2048;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
const LOOPBACK_INDEX: u32 = 1;

/// Runs tasks in the host's network namespace.
#[derive(Clone)]
pub(super) struct Host(Handle);

impl Host {
    /// Moves the calling thread into a new network namespace, and leaves another thread behind.
    pub(super) fn leave() -> anyhow::Result<Host> {
        let runtime = crate::role::component::local_runtime()?;
        let host = Host(runtime.handle().clone());
        let thread = std::thread::Builder::new().name("host".to_owned());
        thread.spawn(move || runtime.block_on(std::future::pending::<()>())).context("cannot start a thread")?;
        unshare(CloneFlags::CLONE_NEWNET).context("cannot create a network namespace")?;
        Ok(host)
    }

    /// Resolves the name on the host too.
    pub(super) async fn connect(&self, address: String) -> io::Result<TcpStream> {
        self.0.spawn(TcpStream::connect(address)).await?
    }
}

/// Starts the relays, and points the agent at them.
pub(super) async fn set_up(host: &Host, apiserver: u16, service: Ipv4Addr, agent: &mut Command) -> anyhow::Result<()> {
    configure_loopback(service).await.context("cannot configure the node's loopback interface")?;
    for address in [(Ipv4Addr::LOCALHOST, apiserver), (service, 443)] {
        let host = host.clone();
        serve(listen(address).await?, move |client| {
            let host = host.clone();
            async move { splice(client, host.connect(format!("127.0.0.1:{apiserver}")).await?).await }
        });
    }

    let outside = host.0.spawn(listen((Ipv4Addr::LOCALHOST, 0))).await??;
    let address: SocketAddr = outside.local_addr()?;
    serve(outside, move |client| async move { splice(client, TcpStream::connect(address).await?).await });
    agent.arg(format!("--port={}", address.port()));

    // On another address, so that it cannot take the agent's port.
    let listener = listen((Ipv4Addr::new(127, 0, 0, 2), 0)).await?;
    let url = format!("http://{}", listener.local_addr()?);
    let proxy = Arc::new(proxy::Proxy::new(host.clone()));
    serve(listener, move |client| Arc::clone(&proxy).serve(client));
    for variable in ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY"] {
        agent.env_remove(variable).env_remove(variable.to_lowercase());
    }
    agent.env("HTTP_PROXY", &url).env("HTTPS_PROXY", &url);
    Ok(())
}

async fn configure_loopback(service: Ipv4Addr) -> anyhow::Result<()> {
    let (connection, netlink, _) = rtnetlink::new_connection()?;
    let _connection = tokio_util::task::AbortOnDropHandle::new(fairlead_task::spawn(connection));
    netlink.link().set(rtnetlink::LinkUnspec::new_with_ifindex(LOOPBACK_INDEX).up().build()).execute().await?;
    netlink.address().add_ip(LOOPBACK_INDEX, service.into(), 32).execute().await?;
    Ok(())
}

pub(super) async fn listen(address: (Ipv4Addr, u16)) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address).await.with_context(|| format!("cannot listen on {}", SocketAddr::from(address)))
}

/// A connection's failure is for its client to report.
pub(super) fn serve<F>(listener: TcpListener, handle: impl Fn(TcpStream) -> F + Send + 'static)
where
    F: Future<Output = io::Result<()>> + Send + 'static,
{
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    fairlead_task::spawn(async move {
        loop {
            let Ok((client, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            };
            if let Ok(slot) = Arc::clone(&slots).try_acquire_owned() {
                let connection = handle(client);
                fairlead_task::spawn(async move { drop((connection.await, slot)) });
            }
        }
    });
}

/// Copies both ways until both have closed.
pub(crate) async fn splice(mut client: TcpStream, mut server: TcpStream) -> io::Result<()> {
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
}
