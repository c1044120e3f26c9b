//! Checks of this machine: fsync latency, free space, the limit on open files, and ports.

use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use fairlead_store::base::config::{Config, Url};
use fairlead_store::base::net::{self, Listener};
use rustix::process::{Resource, getrlimit};

use super::advice;
use super::report::{Check, Level};

/// etcd's hardware guide asks for a 99th percentile below this.
const FSYNC_P99_MAX: Duration = Duration::from_millis(10);
const FSYNC_SAMPLES: usize = 200;
const FSYNC_TIME_MAX: Duration = Duration::from_secs(3);
const FREE_BYTES_MIN: u64 = 256 << 20;
const TMPFS_MAGIC: u32 = 0x0102_1994;

pub(super) fn check(config: &Config) -> Vec<Check> {
    let log = existing(config.wal_dir.as_ref().unwrap_or(&config.data_dir));
    let mut checks = vec![fsync(log, config), free_space(existing(&config.data_dir), config)];
    checks.push(open_files(getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX)));
    let is_running = is_locked(&config.data_dir.join("member/LOCK"));
    for (flag, urls) in [
        ("--listen-client-urls", &config.listen_client_urls),
        ("--listen-client-http-urls", &config.listen_client_http_urls),
        ("--listen-peer-urls", &config.listen_peer_urls),
        ("--listen-metrics-urls", &config.listen_metrics_urls),
    ] {
        // Binding a Unix socket would replace the file.
        checks.extend(urls.iter().filter(|url| !url.is_unix()).map(|url| port(flag, url, is_running)));
    }
    checks
}

/// The directory itself, or the ancestor in which it will be created.
fn existing(path: &Path) -> &Path {
    path.ancestors().find(|each| each.exists()).unwrap_or(Path::new("."))
}

fn fsync(directory: &Path, config: &Config) -> Check {
    match fsync_times(directory) {
        Ok(times) => {
            let is_memory = rustix::fs::statfs(directory).is_ok_and(|found| found.f_type as u32 == TMPFS_MAGIC);
            grade_fsync(directory, times, config).raise_if(
                is_memory,
                Level::Warn,
                "a directory on a disk: tmpfs loses its data at a reboot",
            )
        }
        Err(error) => Check::new("fsync", directory.display(), format!("cannot write: {error}"))
            .raise(Level::Fail, "running as the member's user, which must be able to write here"),
    }
}

fn fsync_times(directory: &Path) -> io::Result<Vec<Duration>> {
    let (mut file, begun, mut times) = (tempfile::tempfile_in(directory)?, Instant::now(), Vec::new());
    while times.is_empty() || (times.len() < FSYNC_SAMPLES && begun.elapsed() < FSYNC_TIME_MAX) {
        file.write_all(&rand::random::<[u8; 2_048]>())?;
        let written = Instant::now();
        file.sync_data()?;
        times.push(written.elapsed());
    }
    Ok(times)
}

/// `times` is not empty.
fn grade_fsync(directory: &Path, mut times: Vec<Duration>, config: &Config) -> Check {
    times.sort();
    let (median, p99) = (times[times.len() / 2], times[(times.len() * 99).div_ceil(100) - 1]);
    Check::new(
        "fsync",
        directory.display(),
        format!("median {median:.1?}, 99th percentile {p99:.1?} of {} syncs", times.len()),
    )
    .raise_if(median > config.heartbeat_interval, Level::Fail, "an SSD: a sync takes longer than --heartbeat-interval")
    .raise_if(
        p99 > FSYNC_P99_MAX,
        Level::Warn,
        "a faster disk, or --wal-dir on a disk of its own: the target is 10ms",
    )
}

fn free_space(directory: &Path, config: &Config) -> Check {
    match rustix::fs::statvfs(directory) {
        Ok(found) => grade_free_space(directory, found.f_bavail.saturating_mul(found.f_frsize), config),
        Err(error) => {
            Check::new("disk", directory.display(), error).raise(Level::Unchecked, "checking the free space with df")
        }
    }
}

fn grade_free_space(directory: &Path, free: u64, config: &Config) -> Check {
    let wanted = config.quota_bytes().unwrap_or(0).saturating_mul(2);
    let advice =
        format!("{} MiB, for the quota and a snapshot of that size; or a lower --quota-backend-bytes", wanted >> 20);
    Check::new("disk", directory.display(), format!("{} MiB free", free >> 20))
        .raise_if(free < FREE_BYTES_MIN, Level::Fail, advice::full_disk())
        .raise_if(free < wanted, Level::Warn, advice)
}

/// The member raises its soft limit to the hard one.
fn open_files(limit: u64) -> Check {
    const ADVICE: &str = "LimitNOFILE=65536 in the unit, or ulimit -n 65536: each connection and table file needs one";
    Check::new("open-files", "hard limit of this process", limit).raise_if(limit < 1_024, Level::Fail, ADVICE).raise_if(
        limit < 8_192,
        Level::Warn,
        ADVICE,
    )
}

fn port(flag: &str, url: &Url, is_running: bool) -> Check {
    match Listener::bind(flag, std::slice::from_ref(url), false) {
        Ok(_) if is_running => Check::new("port", url, "the member is running and does not listen here")
            .raise(Level::Warn, format!("comparing {flag} with the settings of the running member")),
        Ok(_) => Check::new("port", url, "free"),
        Err(net::Error::Bind(error)) if is_running && error.why.contains("in use") => {
            Check::new("port", url, "in use, and the member is running")
        }
        Err(net::Error::Bind(error)) => Check::new("port", url, error.why).raise(Level::Fail, error.remedy),
        Err(error) => Check::new("port", url, error).raise(Level::Fail, format!("another address in {flag}")),
    }
}

/// Reads the kernel's table, because trying the lock could make a starting member fail.
fn is_locked(path: &Path) -> bool {
    let (Ok(file), Ok(locks)) = (std::fs::metadata(path), std::fs::read_to_string("/proc/locks")) else { return false };
    locks.contains(&format!(":{} ", file.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measurements_are_graded_against_the_settings() {
        let (here, config) = (Path::new("."), Config::default());
        let syncs = |slow: usize, millis| {
            let times = (0..200).map(|at| Duration::from_millis(if at < slow { millis } else { 1 }));
            grade_fsync(here, times.collect(), &config).level
        };
        let expected = [Level::Ok, Level::Warn, Level::Fail];
        assert_eq!([syncs(2, 500), syncs(3, 11), syncs(150, 101)], expected);
        assert_eq!([4 << 30, 3 << 30, 1 << 20].map(|free| grade_free_space(here, free, &config).level), expected);
        assert_eq!([65_536, 1_024, 256].map(|limit| open_files(limit).level), expected);
    }
}
