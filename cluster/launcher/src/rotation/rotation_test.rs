//! The generations of a rotation, by the files that a server derives from each.

use fairlead_pki::{DAY, Pair, Subject, unix_time};
use fairlead_tls::{Purpose, Roots, pem};

use super::CaRotation;
use super::keyring::save;
use crate::certificates::Certificates;
use crate::options::ServerOptions;
use crate::secrets::{Ca, Secrets};
use crate::state::{CLUSTER, DataDir, ServerState, Stage};
use crate::token::{Role, Token};
use crate::trust::Authorities;

fn secrets() -> Secrets {
    Secrets::generate("10.42.0.0/16".into(), "10.43.0.0/16".into()).unwrap()
}

/// The seven generations of two rotations of the CAs.
fn generations() -> Vec<Secrets> {
    let mut all = vec![secrets()];
    for _ in 0..2 {
        let trusting = all.last().unwrap().with_new_cas().unwrap();
        let signing = trusting.next_step().unwrap();
        assert!(trusting.without_old_cas().is_err() && signing.next_step().is_none());
        let finished = signing.without_old_cas().unwrap();
        all.extend([trusting, signing, finished]);
    }
    all
}

#[test]
fn neighbouring_generations_trust_each_other_and_a_finished_rotation_rejects_old_certificates() {
    let temporary = tempfile::TempDir::new().unwrap();
    let (data, options) = (&DataDir::open(temporary.path(), Role::Server).unwrap(), &ServerOptions::of_line("server"));
    let state = &ServerState { name: "a".into(), address: [10, 0, 0, 1].into(), stage: Stage::Member };
    let (all, mut keys) = (generations(), Vec::new());
    let read = |name: String| std::fs::read(data.file(name)).unwrap();
    for (index, secrets) in all.iter().enumerate() {
        // Each refresh is that of a start after a crash that has left only the new cluster.json.
        save(data, &all[index.saturating_sub(1)], secrets).unwrap();
        Certificates { data, secrets: &data.read_json(CLUSTER).unwrap().unwrap(), state, options }.refresh().unwrap();
        let accepts = |other: &Secrets, name: &str, ca, purpose| {
            let chain = pem::certificates(&read(format!("pki/{name}.crt")));
            Roots::from_pem(other.trusted(ca).as_bytes()).unwrap().verify(&chain, purpose, unix_time()).is_ok()
        };
        for (name, ca) in [("admin", Ca::Kubernetes), ("store", Ca::Store), ("front-proxy-client", Ca::FrontProxy)] {
            for other in all.iter().filter(|other| other.generation.abs_diff(secrets.generation) <= 1) {
                assert!(accepts(other, name, ca, Purpose::Client), "{name} of {index} at {}", other.generation);
            }
            assert_eq!(accepts(&all[6], name, ca, Purpose::Client), index >= 5, "{name} of {index}");
        }
        assert!(all[..=index].iter().all(|older| accepts(older, "apiserver", Ca::Kubernetes, Purpose::Server)));
        data.check_cluster(Some(&all[0].token()), &secrets.lineage()).unwrap();
        keys.push(read("pki/store.key".into()));
    }
    keys.dedup();
    assert_eq!(keys.len(), 3);
}

#[test]
fn a_node_accepts_only_cas_that_descend_from_its_own() {
    let all = generations();
    let follows = |new: &Secrets, old: &Secrets| Authorities::of(new).descend_from(&old.trusted(Ca::Kubernetes));
    for (index, old) in all.iter().enumerate() {
        assert!(all[index..].iter().all(|new| follows(new, old)), "{index}");
    }
    assert!(!follows(&all[2], &all[3]) && !follows(&secrets(), &all[0]));

    // Users can obtain client certificates for keys of their own.
    let mut forged = all[1].clone();
    let Some(CaRotation::Trusting { new, link }) = &mut forged.ca_rotation else { panic!("no rotation") };
    let own = Pair::authority("own", DAY).unwrap();
    *link = all[0].authority(Ca::Kubernetes).unwrap().sign(&Subject::client("own", None), &own.key, DAY).unwrap();
    new[0].certificate = own.certificate;
    assert!(!follows(&forged, &all[0]));
}

#[test]
fn an_encryption_key_is_readable_before_it_writes_and_stays_readable() {
    let (mut current, mut orders) = (secrets(), Vec::new());
    for _ in 0..4 {
        current = current.next_step().unwrap_or_else(|| current.with_new_encryption_key().unwrap());
        let config = current.encryption.config(false);
        let names = config.split('"').filter(|word| *word == "identity" || word.starts_with("key-"));
        orders.push(names.collect::<Vec<_>>().join(" "));
    }
    assert_eq!(orders, ["identity key-1", "key-1 identity", "key-1 key-2 identity", "key-2 key-1 identity"]);
}

#[test]
fn a_token_rotation_revokes_derived_tokens_and_keeps_a_separate_one() {
    for (agent_secret, revoked) in [(None, 2), (Some("abcdef.0123456789abcdef".to_owned()), 1)] {
        let old = Secrets { agent_secret, ..secrets() };
        let new = old.with_new_tokens(None, None).unwrap();
        assert_eq!((new.history.token_ids.len(), new.agent_token() == old.agent_token()), (revoked, revoked == 1));
        assert!(new.next_step().unwrap().next_step().is_none());
        assert!(new.with_new_tokens(Some(Token::of_server("", &old.token_secret)), None).is_err());
    }
}

#[test]
fn a_token_that_was_chosen_for_both_roles_is_revoked_for_both() {
    let mut old = secrets();
    old.agent_secret = Some(old.token().for_agents().secret);
    assert_eq!(old.with_new_tokens(None, None).unwrap().history.token_ids.len(), 2);
}

#[test]
fn the_text_of_a_chosen_servers_token_admits_no_agent() {
    let mut old = secrets();
    for text in ["the-first-chosen-token", "the-second-chosen-token"] {
        let new = old.with_new_tokens(Some(Token::chosen(Role::Server, text).unwrap()), None).unwrap();
        assert!(new.agent_token().secret != Token::chosen(Role::Agent, text).unwrap().secret);
        assert!(new.agent_token() != old.agent_token());
        old = new;
    }
    let [server, agent] = [Role::Server, Role::Agent].map(|role| Token::chosen(role, "the-same-for-both-roles").ok());
    assert!(old.with_new_tokens(server, agent).is_err());
}

#[test]
fn keys_of_another_cluster_or_history_do_not_replace_ours() {
    let temporary = tempfile::TempDir::new().unwrap();
    let (data, first) = (&DataDir::open(temporary.path(), Role::Server).unwrap(), secrets());
    let [ours, diverged] = [(); 2].map(|()| first.with_new_encryption_key().unwrap());
    save(data, &first, &ours).unwrap();
    assert!(save(data, &first, &secrets()).is_err() && save(data, &ours, &diverged).is_err());
    assert!(data.read_json::<Secrets>(CLUSTER).unwrap() == Some(ours));
}
