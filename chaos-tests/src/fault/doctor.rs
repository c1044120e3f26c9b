//! What can be done on this machine, told by trying it.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::ledger::Process;
use super::{Damage, clock, corrupt};
use crate::cluster::process::{Disks, Network};
use crate::cluster::proxy::{LinkState, Links, OUTSIDE, Proxy, Roster};

/// One thing that was tried.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The faults that need it.
    pub faults: &'static str,
    /// What was tried.
    pub what: &'static str,
    /// What was seen, or why it cannot be done.
    pub result: Result<String, String>,
}

/// How long a sync is held to see whether it can be.
const HELD: Duration = Duration::from_millis(200);

/// Tries everything; takes a second or two and leaves nothing.
#[must_use]
pub fn examine() -> Vec<Finding> {
    let finding = |faults, what, result| Finding { faults, what, result };
    vec![
        finding("F-01 F-02 F-03", "signals: stop, continue, kill", signals()),
        finding("F-20 to F-30", "a fault proxy holds back traffic", proxy()),
        finding("F-45 F-46 F-47", "network namespaces with a firewall each", network()),
        finding("F-55 F-56", "strace delays a running process's fsync", strace()),
        finding("F-50 F-52", "a disk for each member: power cut and disk full", disk()),
        finding("F-40", "libfaketime moves a wall clock", faketime()),
        finding("F-61 F-62", "a log file can be corrupted", rot()),
    ]
}

fn words(error: impl std::fmt::Display) -> String {
    error.to_string()
}

fn signals() -> Result<String, String> {
    let mut child = Command::new("sleep").arg("10").spawn().map_err(words)?;
    let process = Process::of(child.id()).ok_or("the test process is not in /proc")?;
    let asked = Instant::now();
    process.signal(Signal::STOP);
    while !process.is_stopped() && asked.elapsed() < HELD {
        std::thread::yield_now();
    }
    let stopped = process.is_stopped();
    process.signal(Signal::CONT);
    process.signal(Signal::KILL);
    child.wait().map_err(words)?;
    if stopped {
        Ok(format!("stopped within {:?}", asked.elapsed()))
    } else {
        Err("the test process did not stop".to_owned())
    }
}

/// Sends a byte to an echo through a proxy whose link is held, and lets it pass.
fn proxy() -> Result<String, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(words)?;
    runtime.block_on(async {
        let echo = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(words)?;
        let SocketAddr::V4(upstream) = echo.local_addr().map_err(words)? else { return Err("no IPv4".to_owned()) };
        let echoing = fairlead_task::spawn(async move {
            let (mut stream, _) = echo.accept().await?;
            let (mut read, mut write) = stream.split();
            tokio::io::copy(&mut read, &mut write).await
        });
        let links = Links::default();
        let mut proxy = Proxy::start("echo", upstream, links.clone(), Roster::default()).await.map_err(words)?;
        let mut stream = TcpStream::connect(proxy.address()).await.map_err(words)?;
        let mut passes = async |byte: u8| {
            stream.write_all(&[byte]).await?;
            stream.read_u8().await
        };
        passes(1).await.map_err(words)?;
        links.set(OUTSIDE, "echo", LinkState::Hold);
        let asked = Instant::now();
        let held = {
            let mut waiting = std::pin::pin!(passes(2));
            let held = timeout(HELD, &mut waiting).await.is_err();
            links.heal();
            if held {
                waiting.await.map_err(words)?;
            }
            held
        };
        proxy.stop().await;
        echoing.abort();
        if held {
            Ok(format!("a byte was held {:.0?}", asked.elapsed()))
        } else {
            Err("a byte passed a held link".to_owned())
        }
    })
}

/// Flips a bit of a file, as a disk does that rots.
fn rot() -> Result<String, String> {
    let file = tempfile::NamedTempFile::new().map_err(words)?;
    let whole = b"a record of a log";
    std::fs::write(&file, whole).map_err(words)?;
    let at = corrupt::damage(file.path(), Damage::Flip).map_err(words)?.ok_or("the test file has no records")?.at;
    let found = std::fs::read(&file).map_err(words)?;
    match found.iter().zip(whole).filter(|(is, was)| is != was).count() {
        1 => Ok(format!("flipped a bit in byte {at} of {}", whole.len())),
        others => Err(format!("{others} bytes changed")),
    }
}

/// Attaches to a shell that then becomes a `sync` of a file.
fn strace() -> Result<String, String> {
    let folder = tempfile::tempdir().map_err(words)?;
    let file = folder.path().join("file");
    std::fs::write(&file, "x").map_err(words)?;
    let script = "read -r _; exec sync \"$0\"";
    let mut child = Command::new("/bin/sh")
        .args(["-c", script])
        .arg(&file)
        .stdin(std::process::Stdio::piped())
        .spawn()
        .map_err(words)?;
    let traced = attach(child.id());
    let asked = Instant::now();
    drop(child.stdin.take());
    child.wait().map_err(words)?;
    let took = asked.elapsed();
    let mut tracer = traced?;
    tracer.wait().map_err(words)?;
    match took >= HELD {
        true => Ok(format!("requested {HELD:?}, measured {took:.0?}")),
        false => Err(format!("a sync took {took:?} although strace was to hold it {HELD:?}")),
    }
}

fn attach(pid: u32) -> Result<std::process::Child, String> {
    let mut tracer = Command::new("strace")
        .args(["-f", "-qq", "-e", "trace=fsync,fdatasync", "-o", "/dev/null", "-e"])
        .arg(format!("inject=fsync,fdatasync:delay_enter={}", HELD.as_micros()))
        .args(["-p", &pid.to_string()])
        .stderr(std::process::Stdio::null())
        .spawn()
        .map_err(|error| format!("strace: {error}; on Debian: apt-get install strace"))?;
    let asked = Instant::now();
    let wanted = format!("TracerPid:\t{}", tracer.id());
    while !std::fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|it| it.lines().any(|it| it == wanted)) {
        if let Ok(Some(status)) = tracer.try_wait() {
            return Err(format!("strace cannot attach ({status}): run as root, or set kernel.yama.ptrace_scope to 0"));
        }
        if asked.elapsed() > Duration::from_secs(5) {
            tracer.kill().and_then(|()| tracer.wait()).map_err(words)?;
            return Err("strace does not attach".to_owned());
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    Ok(tracer)
}

fn network() -> Result<String, String> {
    Network::create(2).map(|_| "connected two namespaces, and ran nft".to_owned()).map_err(words)
}

fn disk() -> Result<String, String> {
    let folder = tempfile::tempdir().map_err(words)?;
    let disks = Disks::mount(folder.path(), &["n1".to_owned()], 32).map_err(words)?;
    let canary = disks.power_off("n1").map_err(words)?;
    if !disks.power_on("n1", &canary).map_err(words)? {
        return Err("an unsynced file has survived a power cut".to_owned());
    }
    let free = disks.fill("n1").map_err(words)?;
    let left = disks.free_kib("n1").map_err(words)?;
    disks.free("n1").map_err(words)?;
    Ok(format!("an unsynced file was lost; of {} KiB, {left} were left when full", free >> 10))
}

fn faketime() -> Result<String, String> {
    let library = clock::library().ok_or("libfaketime is not installed; on Debian: apt-get install libfaketime")?;
    let date = |moved: bool| {
        let mut command = Command::new("date");
        if moved {
            command.env("LD_PRELOAD", library).env("FAKETIME", "-3600s");
        }
        let output = command.arg("+%s").output().map_err(words)?;
        String::from_utf8_lossy(&output.stdout).trim().parse::<i64>().map_err(words)
    };
    let moved = date(false)? - date(true)?;
    if (3_590..=3_610).contains(&moved) {
        Ok("moved by an hour".to_owned())
    } else {
        Err(format!("moved by {moved} s"))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn what_always_works_is_found_to_work() {
        let findings = super::examine();
        assert!(findings[0].result.is_ok(), "{findings:?}");
        assert!(findings.iter().all(|it| it.result.as_ref().is_ok_and(|it| !it.is_empty()) || it.result.is_err()));
    }
}
