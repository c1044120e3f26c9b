//! `etcd demo` on a pipe: what it says, what faults do, and that nothing is left behind.

use std::net::{TcpListener, UdpSocket};
use std::process::Command;
use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, Instant};

use fairlead_test_support::demo::{Demo, assert_nothing_left, break_the_store, patient_store, pids};
use rustix::process::Signal;

/// How long the demos of other tests may keep port 2379.
const PORT_FREE_WITHIN: Duration = Duration::from_secs(1_200);

#[test]
fn faults_do_what_they_say_and_quit_leaves_nothing_behind() {
    let mut demo = Demo::start(&[&patient_store()]);
    demo.said("ok store n1 n2 n3 ready");
    let folder = demo.folder();
    assert!(folder.exists());
    assert!(demo.said("ok etcdctl export ETCDCTL_API=3 ETCDCTL_ENDPOINTS=").contains("127.0.0.1:"));
    demo.said("ok demo runs until SIGTERM");
    break_the_store(&mut demo);

    let (members, _) = demo.status();
    demo.type_in("quit");
    demo.said("ok stop n1 n2 n3 gone; no process and no directory is left");
    assert!(demo.ended().success());
    assert_nothing_left(&pids(&members), &folder);
    let heard = demo.heard.borrow();
    assert!(!heard.iter().any(|line| line.starts_with("ok dashboard") || line.starts_with("ok kube")), "{heard:#?}");
}

#[test]
fn the_end_of_the_input_does_not_end_it_and_its_own_death_takes_the_members_along() {
    let mut demo = Demo::start(&[]);
    let folder = demo.folder();
    let (members, _) = demo.status();
    drop(demo.input.take());
    assert!(matches!(demo.lines.recv_timeout(Duration::from_secs(1)), Err(RecvTimeoutError::Timeout) | Ok(_)));
    assert!(demo.child.try_wait().unwrap().is_none(), "it has ended with its input");
    demo.signal(Signal::KILL);
    demo.ended();
    assert_nothing_left(&pids(&members), &folder);
}

#[test]
fn kept_data_stays_and_is_not_mixed_with_a_later_demo() {
    let kept = tempfile::tempdir().unwrap();
    let dir = kept.path().join("demo");
    let mut demo = Demo::start(&["--keep", dir.to_str().unwrap()]);
    demo.said("ok demo runs ");
    demo.type_in("quit");
    assert!(demo.said("ok stop ").contains("data and logs are in"));
    assert!(demo.ended().success());
    assert!(dir.join("n1.etcd").exists() && dir.join("n1.log").exists());

    let again = Command::new(crate::PROGRAM).args(["demo", "--keep"]).arg(&dir).output().unwrap();
    assert!(!again.status.success());
    let said = String::from_utf8_lossy(&again.stdout).into_owned();
    assert!(said.starts_with("fail demo ") && said.contains("is not empty"), "{said}");
}

#[test]
fn strict_ports_fail_where_a_port_is_in_use() {
    // Demos reserve a port by binding it for UDP. One that has 2379 now could release it in the middle of this test.
    let deadline = Instant::now() + PORT_FREE_WITHIN;
    let reservation = loop {
        match UdpSocket::bind(("127.0.0.1", 2379)) {
            Ok(socket) => break socket,
            Err(error) => assert!(Instant::now() < deadline, "cannot reserve port 2379: {error}"),
        }
        std::thread::sleep(Duration::from_millis(100));
    };
    // In use by us or, if that fails, by somebody else.
    let held = TcpListener::bind(("127.0.0.1", 2379));
    let _reservation = held.is_err().then_some(reservation);
    let demo = Command::new(crate::PROGRAM).args(["demo", "--strict-ports"]).output().unwrap();
    drop(held);
    assert!(!demo.status.success());
    let said = String::from_utf8_lossy(&demo.stdout).into_owned();
    assert!(said.starts_with("fail demo port 2379") && said.contains("--strict-ports"), "{said}");
}
