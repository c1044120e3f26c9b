//! Checks of a member's TLS files: expiry, key, chain, usages, and names against the advertised URLs.

use std::path::Path;

use anyhow::Context as _;
use fairlead_store::base::config::{Config, Tls, Url};
use fairlead_tls::{Certificate, PrivateKey, Purpose, Roots, VerifyError, certified_key, pem};
use rustls::pki_types::{CertificateDer, ServerName};

use super::advice::{self, Advice};
use super::report::{Check, Level};
use crate::etcd_flags::Connection;

const DAY: i64 = 24 * 3_600;
const RENEWAL_DAYS: i64 = 30;

/// A certificate file and what it is used for.
struct Use<'a> {
    certificate: &'a Path,
    key: &'a Path,
    purposes: &'a [Purpose],
    urls: &'a [Url],
    ca: Option<&'a Path>,
    /// The level of a chain that does not lead to `ca`.
    foreign: Level,
}

/// `now` is in Unix time.
pub(super) fn check(config: &Config, now: i64) -> Vec<Check> {
    let (client, peer) = (&config.client_tls, &config.peer_tls);
    let dials_too = peer.client_cert_file.is_none() && peer.demands_client_certificate();
    let peer_purposes: &[_] = if dials_too { &[Purpose::Server, Purpose::Client] } else { &[Purpose::Server] };
    let uses = [
        // --trusted-ca-file verifies clients, which may have another CA than the server.
        serving(client, &config.advertise_client_urls).map(|each| Use { foreign: Level::Warn, ..each }),
        serving(peer, &config.initial_advertise_peer_urls).map(|each| Use { purposes: peer_purposes, ..each }),
        peer.client_cert_file.as_deref().zip(peer.client_key_file.as_deref()).map(|(certificate, key)| {
            let ca = peer.trusted_ca_file.as_deref();
            Use { certificate, key, purposes: &[Purpose::Client], urls: &[], ca, foreign: Level::Fail }
        }),
    ];
    let mut checks = Vec::new();
    for each in uses.iter().flatten() {
        checks.extend(check_use(each, now).unwrap_or_else(|error| vec![unreadable(each.certificate, &error)]));
    }
    let mut authorities: Vec<_> = client.trusted_ca_file.iter().chain(&peer.trusted_ca_file).collect();
    authorities.dedup();
    for path in authorities {
        // A bundle may still hold the expired predecessor of its CA.
        let latest = |(_, all): (_, Vec<Certificate>)| {
            all.into_iter().max_by_key(Certificate::not_after).context("no certificate")
        };
        checks.push(match read(path).and_then(latest) {
            Ok(ca) => expiry(path.display(), &ca, now),
            Err(error) => unreadable(path, &error),
        });
    }
    without_repeats(checks)
}

/// The expiry of the doctor's own client certificate. A member that rejects it may only close the connection.
pub(super) fn check_client(connection: &Connection, now: i64) -> Option<Check> {
    let uses_tls = connection.urls().iter().any(|url| url.starts_with("https://"));
    let (path, _) = connection.pair.as_ref().filter(|_| uses_tls)?;
    // The attempt to connect reports a file that cannot be read.
    let (_, chain) = read(path).ok()?;
    Some(expiry(format!("client certificate {}", path.display()), chain.first()?, now))
}

/// One file may serve clients and peers, and be its own CA. Of equal findings, the worst stays.
fn without_repeats(checks: Vec<Check>) -> Vec<Check> {
    let mut unique: Vec<Check> = Vec::new();
    for check in checks {
        let is_same = |it: &Check| (it.name, &it.subject, &it.finding) == (check.name, &check.subject, &check.finding);
        match unique.iter().position(is_same) {
            Some(at) if unique[at].level < check.level => unique[at] = check,
            Some(_) => {}
            None => unique.push(check),
        }
    }
    unique
}

fn serving<'a>(tls: &'a Tls, urls: &'a [Url]) -> Option<Use<'a>> {
    let (certificate, key, ca) = (tls.cert_file.as_deref()?, tls.key_file.as_deref()?, tls.trusted_ca_file.as_deref());
    Some(Use { certificate, key, purposes: &[Purpose::Server], urls, ca, foreign: Level::Fail })
}

fn unreadable(path: &Path, error: &anyhow::Error) -> Check {
    Check::new("cert-file", path.display(), format!("{error:#}"))
        .raise(Level::Fail, "a PEM file that the member's user can read")
}

fn read(path: &Path) -> anyhow::Result<(Vec<CertificateDer<'static>>, Vec<Certificate>)> {
    let chain = pem::certificates(&std::fs::read(path)?);
    let parsed = chain.iter().map(|der| Certificate::from_der(der)).collect::<Result<_, _>>()?;
    Ok((chain, parsed))
}

fn check_use(each: &Use<'_>, now: i64) -> anyhow::Result<Vec<Check>> {
    let (chain, parsed) = read(each.certificate)?;
    let (leaf, subject) = (parsed.first().context("no certificate")?, each.certificate.display());
    let mut checks = vec![expiry(&subject, leaf, now)];

    let pair = || anyhow::Ok(certified_key(chain.clone(), &PrivateKey::from_pem(&std::fs::read(each.key)?)?)?);
    checks.push(match pair() {
        Ok(_) => Check::new("cert-key", each.key.display(), "matches the certificate"),
        Err(error) if error.is::<std::io::Error>() => Check::new("cert-key", each.key.display(), error)
            .raise(Level::Fail, "checking the path; if permission is denied, `chown` to the member's user"),
        Err(error) => Check::new("cert-key", each.key.display(), error)
            .raise(Level::Fail, format!("the key that {subject} was issued for")),
    });

    // Expiry has its own line, and must not hide what else is wrong.
    let valid_time = now.min(leaf.not_after()).max(leaf.not_before());
    let itself = Roots::from_parsable(&chain[..1])?;
    for purpose in each.purposes {
        let usage = if *purpose == Purpose::Server { "serverAuth" } else { "clientAuth" };
        checks.push(match itself.verify(&chain[..1], *purpose, valid_time) {
            Ok(_) => Check::new("cert-usage", &subject, format!("allows {usage}")),
            Err(error) => Check::new("cert-usage", &subject, error)
                .raise(Level::Fail, format!("a certificate with the extended key usage {usage}")),
        });
    }
    // An unreadable CA file has its own line too.
    if let Some((ca, Ok(roots))) =
        each.ca.map(|ca| (ca.display(), read(ca).and_then(|(all, _)| Ok(Roots::from_parsable(&all)?))))
    {
        checks.push(
            match each.purposes.iter().try_for_each(|purpose| roots.verify(&chain, *purpose, valid_time).map(drop)) {
                Ok(()) => Check::new("cert-chain", &subject, format!("is signed by {ca}")),
                Err(error) => {
                    let is_foreign = matches!(error, VerifyError::UnknownAuthority | VerifyError::BadSignature);
                    Check::new("cert-chain", &subject, format!("does not verify against {ca}: {error}")).raise(
                        if is_foreign { each.foreign } else { Level::Fail },
                        "a certificate from that CA, followed by its intermediates",
                    )
                }
            },
        );
    }
    checks.extend(
        each.urls.iter().filter(|url| url.is_tls() && !url.is_unix()).map(|url| name(each.certificate, leaf, url)),
    );
    Ok(checks)
}

fn name(path: &Path, leaf: &Certificate, url: &Url) -> Check {
    if ServerName::try_from(url.host()).is_ok_and(|host| leaf.is_valid_for(&host)) {
        return Check::new("cert-name", path.display(), format!("is valid for {url}"));
    }
    let names: Vec<_> =
        leaf.dns_names().iter().cloned().chain(leaf.ip_addresses().iter().map(ToString::to_string)).collect();
    Check::new("cert-name", path.display(), format!("is not valid for {url}, only for [{}]", names.join(", ")))
        .raise(Level::Fail, format!("a certificate with {} among its subject alternative names", url.host()))
}

pub(super) fn expiry(subject: impl ToString, certificate: &Certificate, now: i64) -> Check {
    let left = certificate.not_after().saturating_sub(now);
    let (finding, level, advice) = match left / DAY {
        _ if now < certificate.not_before() => {
            ("is not valid yet".to_owned(), Level::Fail, Advice::from("checking the clocks here and at the CA"))
        }
        _ if left < 0 => {
            let time = jiff::Timestamp::from_second(certificate.not_after()).unwrap_or_default();
            (format!("expired at {time}"), Level::Fail, advice::renew_certificate())
        }
        days => (
            format!("expires in {days} days"),
            if days < RENEWAL_DAYS { Level::Warn } else { Level::Ok },
            advice::renew_certificate(),
        ),
    };
    Check::new("cert-expiry", subject, finding).raise(level, advice)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn each_defect_of_a_peer_certificate_has_its_own_line() {
        let directory = tempfile::tempdir().unwrap();
        let issue = |name: &str, usages| {
            let (mut params, key) = (CertificateParams::new([name.to_owned()]).unwrap(), KeyPair::generate().unwrap());
            (params.not_before, params.not_after) = (date_time_ymd(1970, 1, 2), date_time_ymd(1971, 1, 1));
            params.extended_key_usages = usages;
            let paths = ["crt", "key"].map(|extension| directory.path().join(format!("{name}.{extension}")));
            std::fs::write(&paths[0], params.self_signed(&key).unwrap().pem()).unwrap();
            std::fs::write(&paths[1], key.serialize_pem()).unwrap();
            paths
        };
        let [good, key] = issue("a.test", Vec::new());
        let [other, other_key] = issue("b.test", vec![ExtendedKeyUsagePurpose::ServerAuth]);
        let found = |certificate: &Path, key: &Path, day: i64| {
            let (cert_file, key_file, trusted_ca_file) =
                (Some(certificate.into()), Some(key.into()), Some(good.clone()));
            let peer_tls = Tls { cert_file, key_file, trusted_ca_file, ..Tls::default() };
            let initial_advertise_peer_urls = vec![Url::parse("https://a.test:1").unwrap()];
            let checks = check(&Config { peer_tls, initial_advertise_peer_urls, ..Config::default() }, day * DAY);
            let bad = checks.iter().filter(|check| check.level > Level::Ok);
            bad.map(|check| format!("{:?} {}", check.level, check.name)).collect::<Vec<_>>().join(", ")
        };
        assert_eq!(found(&good, &key, 10), "");
        assert_eq!(found(&good, &key, 350), "Warn cert-expiry");
        for day in [0, 400] {
            assert_eq!(found(&good, &key, day), "Fail cert-expiry");
        }
        assert_eq!(found(&good, &other_key, 10), "Fail cert-key");
        assert_eq!(found(&key, &key, 10), "Fail cert-file");
        assert_eq!(found(&other, &other_key, 10), "Fail cert-usage, Fail cert-chain, Fail cert-name");
    }
}
