//! Copies a container's output to its log file and to attached clients. No client can hold up the log.

use std::collections::VecDeque;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use rustix::event::{PollFd, PollFlags};
use rustix::io::Errno;

use super::log::{Lines, timestamp};
use super::log_file::LogFile;
use crate::protocol::{self, Response};
use crate::support::{Context, Result, failed};

const CHUNK: usize = 32 << 10;
/// A client that falls this far behind is disconnected.
const MAX_BACKLOG: usize = 8 << 20;
const MAX_CLIENTS: usize = 16;
/// Enough reads to empty the largest pipe, but not to follow a process that goes on writing.
const FINAL_READS: usize = 512;

struct Source {
    descriptor: OwnedFd,
    lines: Lines,
}

struct Client {
    connection: OwnedFd,
    /// The pipes for stdout and stderr, each with what it has not yet taken.
    sinks: [(OwnedFd, VecDeque<u8>); 2],
}

impl Client {
    /// Writes what the pipes take, and returns whether the client stays.
    fn flush(&mut self, more_to_come: bool) -> bool {
        for (pipe, backlog) in &mut self.sinks {
            while !backlog.is_empty() {
                match rustix::io::write(&*pipe, backlog.as_slices().0) {
                    Ok(count) => drop(backlog.drain(..count)),
                    Err(Errno::AGAIN) => break,
                    Err(_) => return false,
                }
            }
        }
        let backlog: usize = self.sinks.iter().map(|(_, backlog)| backlog.len()).sum();
        if backlog > MAX_BACKLOG {
            let message = format!("the client is more than {MAX_BACKLOG} bytes behind the container's output");
            drop(protocol::send(&self.connection, &Response::Failed(message), &[]));
            return false;
        }
        (more_to_come || backlog > 0) && super::server::is_open(&self.connection)
    }
}

pub(super) struct Output {
    /// stdout and stderr.
    sources: [Option<Source>; 2],
    log: Option<LogFile>,
    clients: Vec<Client>,
    finished: bool,
}

impl Output {
    pub(super) fn new(log_path: Option<PathBuf>) -> Result<Self> {
        let log = log_path.map(LogFile::open).transpose()?;
        Ok(Self { sources: [None, None], log, clients: Vec::new(), finished: false })
    }

    /// Starts to read stdout, and stderr if there is a second descriptor.
    pub(super) fn connect(&mut self, descriptors: Vec<OwnedFd>) -> Result<()> {
        for ((source, stream), descriptor) in self.sources.iter_mut().zip(["stdout", "stderr"]).zip(descriptors) {
            rustix::io::ioctl_fionbio(&descriptor, true).context("failed to set up the container's output")?;
            *source = Some(Source { descriptor, lines: Lines::new(stream) });
        }
        Ok(())
    }

    pub(super) fn reopen_log(&mut self) -> Result<()> {
        if let Some(log) = &mut self.log {
            let new = LogFile::open(log.path.clone())?;
            std::mem::replace(log, new).close();
        }
        Ok(())
    }

    pub(super) fn attach(&mut self, connection: &OwnedFd, pipes: Vec<OwnedFd>) -> Result<()> {
        self.clients.retain_mut(|client| client.flush(true));
        if self.clients.len() >= MAX_CLIENTS {
            return failed(format!("the container already has {MAX_CLIENTS} attached clients"));
        }
        let Ok(pipes) = <[OwnedFd; 2]>::try_from(pipes) else { return failed("an attach request needs two pipes") };
        pipes
            .iter()
            .try_for_each(|pipe| rustix::io::ioctl_fionbio(pipe, true))
            .context("failed to attach to the container's output")?;
        let connection = connection.try_clone().context("failed to attach to the container's output")?;
        self.clients.push(Client { connection, sinks: pipes.map(|pipe| (pipe, VecDeque::new())) });
        Ok(())
    }

    /// The events after which `pump` has work.
    pub(super) fn interests(&self) -> impl Iterator<Item = PollFd<'_>> {
        let sinks = self.clients.iter().flat_map(|client| &client.sinks).filter(|(_, backlog)| !backlog.is_empty());
        let sources = self.sources.iter().flatten().map(|source| PollFd::new(&source.descriptor, PollFlags::IN));
        let connections = self.clients.iter().map(|client| PollFd::new(&client.connection, PollFlags::IN));
        sources.chain(connections).chain(sinks.map(|(pipe, _)| PollFd::new(pipe, PollFlags::OUT)))
    }

    /// Moves one chunk of each stream, and returns whether there was any.
    pub(super) fn pump(&mut self) -> bool {
        let mut buffer = [0; CHUNK];
        let mut moved = false;
        for index in 0..self.sources.len() {
            let Some(source) = &mut self.sources[index] else { continue };
            match rustix::io::read(&source.descriptor, &mut buffer) {
                Err(Errno::AGAIN | Errno::INTR) => {}
                Ok(0) | Err(_) => self.close(index),
                Ok(count) => {
                    let entries = source.lines.push(&buffer[..count], &timestamp());
                    self.write_log(&entries);
                    self.clients.iter_mut().for_each(|client| client.sinks[index].1.extend(&buffer[..count]));
                    moved = true;
                }
            }
        }
        let more_to_come = !self.finished;
        self.clients.retain_mut(|client| client.flush(more_to_come));
        moved
    }

    /// Takes in what the exited container has left in its pipes, and closes the log.
    pub(super) fn finish(&mut self) {
        for _ in 0..FINAL_READS {
            if !self.pump() {
                break;
            }
        }
        (0..self.sources.len()).for_each(|index| self.close(index));
        if let Some(log) = self.log.take() {
            log.finish();
        }
        self.finished = true;
    }

    fn close(&mut self, index: usize) {
        if let Some(mut source) = self.sources[index].take() {
            self.write_log(&source.lines.finish(&timestamp()));
        }
    }

    fn write_log(&mut self, entries: &[u8]) {
        if let Some(log) = &mut self.log {
            log.write(entries);
        }
    }
}
