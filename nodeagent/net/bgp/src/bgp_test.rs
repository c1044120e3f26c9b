//! Speakers on loopback, and against BIRD in network namespaces of the test, which needs root.

use std::process::{Child, Command};

use fairlead_nft::lab::{Namespace, PATIENCE, eventually};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;

const AS: u32 = 4_200_000_000;
const PEER: Neighbor = Neighbor { asn: AS, is_client: false };
const CLIENT: Neighbor = Neighbor { asn: AS, is_client: true };
/// How soon a port that is in use is tried again.
const BIND_RETRY_DELAY: Duration = Duration::from_millis(1);

fn address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(198, 18, 0, number)
}

/// A namespace whose loopback has the addresses 1 to 9.
fn lab() -> Namespace {
    let namespace = Namespace::enter();
    namespace.shell("for n in 1 2 3 4 5 6 7 8 9; do ip addr add 198.18.0.$n/32 dev lo; done");
    namespace
}

struct Speaker {
    neighbors: watch::Sender<BTreeMap<Ipv4Addr, Neighbor>>,
    table: watch::Receiver<Table>,
    task: AbortOnDropHandle<()>,
}

impl Speaker {
    /// Speaker N announces 10.1.N.0/24.
    fn start(number: u8, neighbors: &[(u8, Neighbor)]) -> Speaker {
        let (pods, cluster) = (
            Prefix { network: [10, 1, number, 0].into(), length: 24 },
            Prefix { network: [10, 1, 0, 0].into(), length: 16 },
        );
        let config = Config { address: address(number), port: 179, asn: AS, pods, cluster };
        let (neighbors, wanted) =
            watch::channel(neighbors.iter().map(|(number, each)| (address(*number), *each)).collect());
        let (sender, table) = watch::channel(Table::default());
        let run = async move {
            // A child that another test has forked holds the listener of a killed speaker until its `exec`.
            loop {
                match crate::Speaker::bind(config).await {
                    Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                        tokio::time::sleep(BIND_RETRY_DELAY).await;
                    }
                    bound => return bound.unwrap().run(wanted, &sender).await,
                }
            }
        };
        Speaker { neighbors, table, task: AbortOnDropHandle::new(fairlead_task::spawn(run)) }
    }

    async fn kill(self) {
        self.task.abort();
        self.task.await.unwrap_err();
    }

    async fn until(&mut self, condition: impl FnMut(&Table) -> bool) -> Table {
        let reached = tokio::time::timeout(PATIENCE, self.table.wait_for(condition)).await.is_ok_and(|it| it.is_ok());
        assert!(reached, "{:?}", *self.table.borrow());
        self.table.borrow().clone()
    }

    /// Waits for a complete table with exactly the routes of these speakers.
    async fn learns(&mut self, numbers: &[u8]) {
        self.until(|table| table.is_complete && table.routes == routes(numbers)).await;
    }
}

fn routes(numbers: &[u8]) -> BTreeMap<Prefix, Ipv4Addr> {
    numbers.iter().map(|n| (Prefix { network: [10, 1, *n, 0].into(), length: 24 }, address(*n))).collect()
}

#[tokio::test]
async fn a_mesh_keeps_the_routes_of_a_restarting_speaker_and_drops_those_of_a_removed_one() {
    fairlead_nft::skip_without_root!();
    let _lab = lab();
    let start =
        |own| Speaker::start(own, &[1, 2, 3].into_iter().filter(|n| *n != own).map(|n| (n, PEER)).collect::<Vec<_>>());
    let (mut one, mut two, mut three) = (start(1), start(2), start(3));
    one.learns(&[2, 3]).await;
    two.learns(&[1, 3]).await;
    three.learns(&[1, 2]).await;
    two.kill().await;
    assert_eq!(one.until(|table| table.sessions[&address(2)].is_err()).await.routes, routes(&[2, 3]));
    assert_eq!(start(2).until(|table| table.is_complete).await.routes, routes(&[1, 3]));
    one.neighbors.send_modify(|neighbors| _ = neighbors.remove(&address(2)));
    one.learns(&[3]).await;
}

#[tokio::test]
async fn reflectors_pass_routes_between_clients_and_restart_without_withdrawing_any() {
    fairlead_nft::skip_without_root!();
    let _lab = lab();
    let first = || Speaker::start(1, &[(2, PEER), (3, CLIENT)]);
    let (one, _two) = (first(), Speaker::start(2, &[(1, PEER), (4, CLIENT)]));
    let (mut three, mut four) = (Speaker::start(3, &[(1, PEER)]), Speaker::start(4, &[(2, PEER)]));
    three.learns(&[1, 2, 4]).await;
    four.learns(&[1, 2, 3]).await;
    four.table.mark_unchanged();
    one.kill().await;
    three.until(|table| table.sessions[&address(1)].is_err()).await;
    let mut one = first();
    one.learns(&[2, 3, 4]).await;
    assert_eq!(three.until(|table| table.sessions[&address(1)].is_ok()).await.routes, routes(&[1, 2, 4]));
    assert!(!four.table.has_changed().unwrap(), "{:?}", *four.table.borrow());
    one.neighbors.send_modify(|neighbors| _ = neighbors.remove(&address(3)));
    four.learns(&[1, 2]).await;
}

#[tokio::test]
async fn a_malformed_message_or_a_wrong_as_ends_only_that_session() {
    fairlead_nft::skip_without_root!();
    let _lab = lab();
    let mut one = Speaker::start(1, &[(2, PEER), (3, Neighbor { asn: 65_000, is_client: false }), (9, PEER)]);
    let _others = [Speaker::start(2, &[(1, PEER)]), Speaker::start(3, &[(1, PEER)])];
    let listener = TcpListener::bind((address(9), 179)).await.unwrap();
    let (mut stream, _) = listener.accept().await.unwrap();
    stream.write_all(&[&[0xff; 16][..], &[0, 3, 1]].concat()).await.unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.unwrap();
    assert!(response.ends_with(&[3, 1, 2, 0, 3]), "no NOTIFICATION about the length: {response:?}");
    let says = |table: &Table, number, text| {
        table
            .sessions
            .get(&address(number))
            .is_some_and(|state| state.as_ref().is_err_and(|reason| reason.contains(text)))
    };
    one.until(|table| says(table, 9, "malformed") && says(table, 3, "not 65000") && table.routes == routes(&[2])).await;
}

struct Bird(Child);

impl Drop for Bird {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

/// BIRD is 9. It reflects between 1 and 2, is a client of 3, and is in another AS than 4.
///
/// It does not connect to 1 and 2: after a collision it would count one of them as restarting before the test restarts it.
#[tokio::test]
async fn bird_works_as_reflector_as_client_and_as_external_peer() {
    fairlead_nft::skip_without_root!();
    let (here, directory) = (Namespace::enter(), tempfile::tempdir().unwrap());
    let there = here.another();
    here.shell(&format!("ip link add eth1 type veth peer name eth1 netns {}; ip link set eth1 up", there.path()));
    here.shell("for n in 1 2 3 4 5; do ip addr add 198.18.0.$n/24 dev eth1; done");
    there.shell("ip addr add 198.18.0.9/24 dev eth1; ip link set eth1 up");
    let config = format!(
        "router id 198.18.0.9; log stderr {{ error }}; protocol device {{}}
        protocol static {{ ipv4; route 10.1.9.0/24 blackhole; route 10.2.0.0/24 blackhole; }}
        template bgp node {{ local as {AS}; direct; connect delay time 1; error wait time 1, 1;
            graceful restart on; ipv4 {{ import all; export all; }}; }}
        protocol bgp one from node {{ neighbor 198.18.0.1 as {AS}; rr client; passive; }}
        protocol bgp two from node {{ neighbor 198.18.0.2 as {AS}; rr client; passive; }}
        protocol bgp three from node {{ neighbor 198.18.0.3 as {AS}; }}
        protocol bgp four from node {{ local as 65000; neighbor 198.18.0.4 as {AS}; ipv4 {{ export where source = RTS_STATIC; }}; }}"
    );
    let (file, socket) = (directory.path().join("bird.conf"), directory.path().join("bird.ctl"));
    std::fs::write(&file, config).unwrap();
    let _bird = Bird(
        there.inside(|| Command::new("bird").arg("-f").arg("-c").arg(&file).arg("-s").arg(&socket).spawn()).unwrap(),
    );
    let birdc = |command: &str| there.shell(&format!("birdc -s {} {command}", socket.display()));

    let (mut one, two) = (Speaker::start(1, &[(9, PEER)]), Speaker::start(2, &[(9, PEER)]));
    let (_three, mut five) = (Speaker::start(3, &[(9, CLIENT), (5, CLIENT)]), Speaker::start(5, &[(3, PEER)]));
    let mut four = Speaker::start(4, &[(9, Neighbor { asn: 65_000, is_client: false })]);
    // The route outside the cluster CIDR is ignored, and so is that of 4, whose path has our AS.
    one.learns(&[2, 3, 5, 9]).await;
    five.learns(&[1, 2, 3, 9]).await;
    four.learns(&[9]).await;
    eventually("BIRD has the external route", async || birdc("show route").contains(&format!("[AS{AS}i]"))).await;

    two.kill().await;
    eventually("BIRD notices the restart", async || birdc("show protocols all two").contains("restart active")).await;
    assert!(birdc("show route").contains("10.1.2.0/24"));
    Speaker::start(2, &[(9, PEER)]).learns(&[1, 3, 5, 9]).await;

    birdc("disable one");
    one.learns(&[]).await;
    five.learns(&[2, 3, 9]).await;
}

#[test]
fn a_next_hop_that_is_no_machines_address_withdraws_the_route() {
    let [(own, _), (other, via)] = [1, 2].map(|number| routes(&[number]).pop_first().unwrap());
    let cluster = Prefix { network: [10, 1, 0, 0].into(), length: 16 };
    let mut rib = Rib::new(Config { address: address(1), port: 179, asn: AS, pods: own, cluster });
    rib.set_neighbors(&[(via, PEER)].into());
    let mut announce = |next_hop| {
        let path =
            rib::Path { next_hop, as_path: Vec::new(), preference: None, originator: None, clusters: Vec::new() };
        rib.update(via, rib::Update { withdrawn: Vec::new(), announced: vec![other], path: Some(path) });
        rib.table().routes
    };
    for next_hop in ["0.0.0.0", "127.0.0.1", "224.0.0.5", "255.255.255.255"] {
        assert_eq!(announce(via), routes(&[2]));
        assert_eq!(announce(next_hop.parse().unwrap()), routes(&[]), "{next_hop}");
    }
}
