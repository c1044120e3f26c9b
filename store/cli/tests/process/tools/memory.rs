//! `--memory-mlock`.

use super::fairlead;
use crate::flags::Seen;
use crate::node::{Node, READY};

pub(super) async fn locked_memory(seen: &mut Seen) {
    let node = Node::new("http", "--memory-mlock --unsafe-no-fsync");
    std::fs::write(node.path("member.log"), "").unwrap();
    let process = fairlead(&node, "store").args(&node.args).spawn().unwrap();
    assert!(node.logs(&[READY]).await, "{}", node.log());
    let status = std::fs::read_to_string(format!("/proc/{}/status", process.id().unwrap())).unwrap();
    let locked = status.lines().find_map(|line| line.strip_prefix("VmLck:")).unwrap().trim();
    let is_limited = node.log().contains("locked memory is limited");
    if is_limited {
        fairlead_dev::skip!("locking memory needs CAP_IPC_LOCK or no limit; only the warning was checked");
    }
    seen.check(&node, "memory-mlock", (locked == "0 kB") == is_limited);
}
