//! Exported snapshots are complete whatever runs beside them, incomplete ones are not installed, and a flush waits for space.

use std::io::{Cursor, Read};
use std::path::Path;

use fairlead_proto::served::etcdserverpb as pb;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::rpc::Snapshots;
use crate::state::mvcc::{self, Mvcc, Writer};
use crate::state::snapshot_file::{BLOCK_BYTES_TARGET, Scope, Summary};
use crate::storage::engine::mem::MemEngine;
use crate::storage::engine::open::OpenEngine;
use crate::storage::engine::{Batch, Engine, Family, schema};

struct Member {
    exporter: Arc<Exporter>,
    mvcc: Mvcc,
    writer: Writer,
    _directory: tempfile::TempDir,
}

fn in_memory() -> OpenEngine {
    Arc::new(|_| Ok(Arc::new(MemEngine::new()) as Arc<dyn Engine>))
}

impl Member {
    fn new(open: OpenEngine) -> Member {
        let directory = tempfile::tempdir().unwrap();
        let state = Arc::new(StateDir::open(&directory.path().join("state"), open).unwrap());
        let (mvcc, writer) = Mvcc::open(state.engine(), mvcc::Config::default()).unwrap();
        let metrics = Metrics::new(prometheus::Registry::new()).unwrap();
        let exporter = Exporter { state, folder: directory.path().to_owned(), cluster: 7, member: 1, metrics };
        Member { exporter: Arc::new(exporter), mvcc, writer, _directory: directory }
    }

    /// Puts values of a block each, with a flush after each one: RocksDB then moves files out of level 0, where it drops none.
    fn put(&mut self, count: usize) {
        for number in 0..count {
            let value = vec![7; BLOCK_BYTES_TARGET].into();
            let put = pb::PutRequest { key: format!("k{}", number % 2).into(), value, ..Default::default() };
            let mut group = self.writer.begin();
            group.put(&put, &|_| true).unwrap().unwrap();
            group.commit().unwrap();
            self.exporter.state.engine().flush().unwrap();
        }
    }

    /// Compacts physically to the current revision.
    fn compact(&mut self) {
        let revision = self.writer.revision();
        let mut group = self.writer.begin();
        group.compact(revision).unwrap().unwrap();
        group.commit().unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async {
            tokio::select! {
                ended = self.mvcc.compactor().run(CancellationToken::new()) => panic!("the compactor ended: {ended:?}"),
                () = self.mvcc.physical_done(revision) => {}
            }
        });
    }

    /// Installs an empty state.
    fn install(&mut self) {
        let state = &self.exporter.state;
        let engine = state.publish(state.stage().unwrap()).unwrap();
        self.mvcc.replace_engine(&mut self.writer, engine).unwrap();
    }
}

/// A sink that runs `beside` at its first write, when the export has taken its snapshot and read no row yet.
struct Interrupted<F> {
    bytes: Vec<u8>,
    beside: Option<F>,
}

impl<F: FnOnce()> Write for Interrupted<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(beside) = self.beside.take() {
            beside();
        }
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn verify(file: impl Read + Seek) -> Result<Summary, snapshot_file::Error> {
    snapshot_file::verify_input(Path::new("exported"), file, Scope::ALL).map(|verified| verified.summary)
}

#[test]
fn export_is_complete_beside_a_compaction_a_defragmentation_and_an_install() {
    for open in [in_memory(), crate::storage::engine::open::rocks_engine()] {
        let mut member = Member::new(open);
        member.put(10);
        let exporter = Arc::clone(&member.exporter);
        let backup = Arc::clone(&exporter).begin();
        let for_client = Arc::clone(&exporter).begin_backup(None);
        let compressed = Arc::clone(&exporter).begin_compressed_stream();
        let beside = || {
            member.put(1);
            member.compact();
            member.mvcc.defragmented();
            member.install();
        };
        let mut for_peer = Interrupted { bytes: Vec::new(), beside: Some(beside) };
        exporter.export(&mut for_peer).unwrap();
        let mut streamed = Vec::new();
        compressed(&mut |_| {}, &mut streamed).unwrap();
        assert!(streamed.len() < for_peer.bytes.len() / 100);
        for summary in [verify(Cursor::new(for_peer.bytes)), verify(Cursor::new(streamed)), verify(backup().unwrap())] {
            let summary = summary.unwrap();
            assert_eq!((summary.header.revision, summary.records_of(Family::History)), (11, 10));
        }
        let mut saved = tempfile::NamedTempFile::new().unwrap();
        io::copy(&mut for_client().unwrap(), &mut saved).unwrap();
        let summary = crate::offline::backup::verify(saved.path()).unwrap();
        assert_eq!((summary.header.revision, summary.records_of(Family::History)), (11, 10));
    }
}

#[test]
fn a_streamed_backup_equals_the_file() {
    let mut member = Member::new(crate::storage::engine::open::rocks_engine());
    for is_compacted in [false, true] {
        member.put(7);
        if is_compacted {
            member.compact();
            member.put(1);
        }
        let (mut file, mut streamed, mut announced) = (Vec::new(), Vec::new(), 0);
        Arc::clone(&member.exporter).begin_backup(None)().unwrap().read_to_end(&mut file).unwrap();
        Arc::clone(&member.exporter).begin_stream()(&mut |bytes| announced = bytes, &mut streamed).unwrap();
        assert!(streamed == file[..file.len() - 32] && announced == streamed.len() as u64);
    }
}

#[cfg(feature = "planted")]
#[test]
fn planted_backup_without_hold_loses_history() {
    let simulation = std::thread::spawn(|| {
        simulated::this_thread(1);
        crate::base::planted::on_this_thread(Some(crate::base::planted::Bug::BackupWithoutHold));
        let mut member = Member::new(in_memory());
        member.put(3);
        let backup = Arc::clone(&member.exporter).begin();
        member.compact();
        verify(backup().unwrap())
    });
    let error = simulation.join().unwrap().unwrap_err();
    assert!(format!("{error:?}").contains("revisions 2 to 3 are missing"), "{error:?}");
}

#[tokio::test]
async fn received_snapshot_with_missing_history_is_not_installed() {
    let (mut leader, follower) = (Member::new(in_memory()), Member::new(in_memory()));
    leader.put(3);
    let mut damage = Batch::default();
    damage.delete(Family::History, schema::revision(3, 0).to_vec());
    leader.exporter.state.engine().write(damage).unwrap();
    let mut file = Vec::new();
    leader.exporter.export(&mut file).unwrap();
    let mut staging = Staging::create(&follower.exporter.folder).unwrap();
    staging.write(file.into()).await.unwrap();
    let error = staging.fill(Arc::clone(&follower.exporter.state)).await.err().unwrap();
    assert!(error.to_string().contains("revision 3 is missing from the history"), "{error}");
}

#[tokio::test]
async fn received_rows_are_staged_compressed() {
    let (mut leader, follower) = (Member::new(in_memory()), Member::new(in_memory()));
    leader.put(8);
    let mut membership = Batch::default();
    membership.put(
        Family::Meta,
        meta::MEMBERSHIP,
        crate::raft::restored_membership(0, [(1, vec!["http://m1:2380".to_owned()])].into()),
    );
    leader.exporter.state.engine().write(membership).unwrap();
    let mut file = Vec::new();
    leader.exporter.export(&mut file).unwrap();
    let mut staging = Staging::create(&follower.exporter.folder).unwrap();
    for piece in file.chunks(100_000) {
        staging.write(Bytes::copy_from_slice(piece)).await.unwrap();
    }
    assert!(staging.path.metadata().unwrap().len() < file.len() as u64 / 100);
    let (_, generation) = staging.fill(Arc::clone(&follower.exporter.state)).await.unwrap();
    assert_eq!(mvcc::revision_of(&*generation.engine().snapshot()).unwrap(), 9);
}

/// A snapshot file of 6 MB of compacted values that only zstd can compress.
fn rows_at(cluster_version: u32) -> Bytes {
    let (mut leader, value) = (Member::new(in_memory()), rand::random_iter::<u8>().take(6_000).collect::<Bytes>());
    let mut records = Batch::default();
    let membership = crate::raft::restored_membership(0, [(1, vec!["http://m1:2380".to_owned()])].into());
    records.put(Family::Meta, meta::MEMBERSHIP, membership);
    records.put(Family::Meta, meta::CLUSTER_VERSION, cluster_version.to_be_bytes().to_vec());
    let engine = leader.exporter.state.engine();
    engine.write(records).unwrap();
    (leader.mvcc, leader.writer) = Mvcc::open(engine, mvcc::Config::default()).unwrap();
    let mut group = leader.writer.begin();
    for number in 0..1_000 {
        let put = pb::PutRequest { key: format!("k{number}").into(), value: value.clone(), ..Default::default() };
        group.put(&put, &|_| true).unwrap().unwrap();
    }
    group.commit().unwrap();
    leader.compact();
    let mut file = Vec::new();
    leader.exporter.export(&mut file).unwrap();
    file.into()
}

#[test]
fn received_rows_are_loaded_with_the_compression_of_their_cluster_version() {
    // A flush can split the load anywhere, and a rest of less than 1 MiB in level 0 is not worth a merge.
    let compressed = 0..600_000 + (1 << 20);
    for (version, format, sizes) in [(8, schema::FORMAT_3, 6_000_000..7_000_000), (9, schema::FORMAT_4, compressed)] {
        let (rows, follower) = (rows_at(version), Member::new(crate::storage::engine::open::rocks_engine()));
        let mut staging = Staging::create(&follower.exporter.folder).unwrap();
        let (_, generation) = tokio::runtime::Runtime::new().unwrap().block_on(async {
            staging.write(rows).await.unwrap();
            staging.fill(Arc::clone(&follower.exporter.state)).await.unwrap()
        });
        let engine = generation.engine();
        let deadline = std::time::Instant::now() + Duration::from_secs(60);
        while !sizes.contains(&engine.disk_bytes()) {
            assert!(std::time::Instant::now() < deadline, "{version}: {}", engine.disk_bytes());
            std::thread::sleep(Duration::from_millis(10));
        }
        assert_eq!(engine.get(Family::Meta, schema::META_FORMAT).unwrap().unwrap(), format);
    }
}

#[test]
fn received_rows_are_not_loaded_without_space() {
    let rows = rows_at(8);
    let simulation = std::thread::spawn(|| {
        simulated::this_thread(1);
        let follower = Member::new(in_memory());
        let mut staging = Staging::create(&follower.exporter.folder).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(staging.write(rows)).unwrap();
        simulated::with_full_disk(|| runtime.block_on(staging.fill(Arc::clone(&follower.exporter.state))).map(drop))
    });
    let error = simulation.join().unwrap().unwrap_err();
    assert!(error.to_string().contains("no space left for the received snapshot: it needs"), "{error}");
}

#[test]
fn staging_fails_when_the_disk_cannot_hold_the_state() {
    let simulation = std::thread::spawn(|| {
        simulated::this_thread(1);
        let directory = tempfile::tempdir().unwrap();
        let mut staging = Staging::create(directory.path()).unwrap();
        let piece: Bytes = rand::random_iter::<u8>().take(BLOCK_BYTES_TARGET * 2).collect();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        simulated::with_full_disk(|| runtime.block_on(staging.write(piece)))
    });
    let error = simulation.join().unwrap().unwrap_err();
    assert!(error.to_string().contains("it needs 1 MiB, and the disk has 0 MiB free"), "{error}");
}

#[test]
fn backup_in_etcds_form_checks_the_space_for_its_uncompressed_size() {
    let mut member = Member::new(crate::storage::engine::open::rocks_engine());
    member.put(12);
    assert!(member.exporter.state.engine().disk_bytes() < 2 << 20 && member.mvcc.sizes().in_use > 3 << 20);
    let file = tempfile::tempfile().unwrap();
    let export = || Arc::clone(&member.exporter).begin_backup(Some(file.try_clone().unwrap()))();
    let error = simulated::with_full_disk(export).unwrap_err();
    assert!(error.to_string().contains("it needs 4 MiB"), "{error}");
    assert_eq!(file.metadata().unwrap().len(), 0);
    let written = export().unwrap().metadata().unwrap().len();
    let estimated = crate::offline::migration::database_bytes(member.mvcc.sizes().in_use.unsigned_abs());
    assert!((written..written + written / 5).contains(&estimated), "{estimated} for {written}");
}

#[tokio::test(start_paused = true)]
async fn build_snapshot_waits_for_disk_space() {
    let engine = Arc::new(MemEngine::new());
    let opened = engine.clone();
    let mut member = Member::new(Arc::new(move |_| Ok(opened.clone() as Arc<dyn Engine>)));
    let mut group = member.writer.begin();
    group.batch().put(Family::Meta, "unflushed", "1");
    group.commit().unwrap();
    *engine.flushes_without_space.lock().unwrap() = 3;
    let meta = SnapshotMeta { last_log_id: Some(log_id(1, 1)), last_membership: Default::default() };
    let (state, disk) = (Arc::clone(&member.exporter.state), member.exporter.metrics.disk.clone());
    Builder { state, meta, built: Arc::default(), disk }.build_snapshot().await.unwrap();
    assert_eq!(engine.get_durable(Family::Meta, b"unflushed").unwrap(), Some("1".into()));
}
