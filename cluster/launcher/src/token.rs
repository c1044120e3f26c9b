//! Join tokens: `fairlead1.ROLE.CA-HASH.SECRET`.
//!
//! The hash is the SHA-256 of the CA's public key. An agent's secret is a bootstrap token. A server's secret is the root from which
//! both bootstrap tokens and the key that encrypts the cluster's keys are derived, one way; it is never sent to the API or stored there.
//!
//! A token that the operator has chosen is stretched into such a secret. It has no hash, so the cluster proves its CA with an HMAC.

use std::fmt;
use std::num::NonZeroU32;
use std::str::FromStr;

use fairlead_tls::Certificate;
use ring::{digest, hmac, pbkdf2};
use serde::{Deserialize, Serialize};

use crate::Error;

const PREFIX: &str = "fairlead1";
const ALPHABET: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
const CHOSEN_LENGTH: std::ops::RangeInclusive<usize> = 16..=512;
/// The proof is public, so a chosen token can be guessed offline.
const STRETCHING: NonZeroU32 = NonZeroU32::new(200_000).expect("it is not zero");

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    Server,
    Agent,
}

impl fmt::Display for Role {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(if *self == Role::Server { "server" } else { "agent" })
    }
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Token {
    pub(crate) role: Role,
    /// Empty in a chosen token.
    ca_hash: String,
    pub(crate) secret: String,
}

/// The hash of the first certificate's public key.
fn ca_hash(pem: &str) -> Option<String> {
    let certificate = Certificate::from_pem(pem.as_bytes()).ok()?;
    Some(hex::encode(digest::digest(&digest::SHA256, certificate.public_key_der()).as_ref()))
}

impl Token {
    /// `secret` is 64 hexadecimal digits.
    pub(crate) fn of_server(ca: &str, secret: &str) -> Token {
        Token { role: Role::Server, ca_hash: ca_hash(ca).unwrap_or_default(), secret: secret.to_owned() }
    }

    /// A generated token, of either role, or a chosen one for `role`.
    pub(crate) fn of_text(role: Role, text: &str) -> Result<Token, Error> {
        let text = text.trim();
        if text.starts_with(PREFIX) {
            return text.parse();
        }
        if !CHOSEN_LENGTH.contains(&text.len()) || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Error::permanent(
                "the token is malformed; use the whole content of server-token or agent-token in a server's data directory, \
                 or choose 16 to 512 ASCII characters without spaces, as with `openssl rand -hex 16`",
            ));
        }
        let mut secret = [0; 32];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, STRETCHING, PREFIX.as_bytes(), text.as_bytes(), &mut secret);
        let token = Token::of_server("", &hex::encode(secret));
        Ok(if role == Role::Server { token } else { token.for_agents() })
    }

    /// Like [`Token::of_text`], for a token that a cluster is to get.
    pub(crate) fn chosen(role: Role, text: &str) -> Result<Token, Error> {
        let generated = || Error::permanent(format_args!("a token that you choose cannot begin with {PREFIX}"));
        Some(Token::of_text(role, text)?).filter(Token::is_chosen).ok_or_else(generated)
    }

    pub(crate) fn is_chosen(&self) -> bool {
        self.ca_hash.is_empty()
    }

    /// Shows that a holder of this token vouches for the CA.
    pub(crate) fn proof(&self, ca: &str) -> String {
        hex::encode(self.derive(&format!("ca {}", ca_hash(ca).unwrap_or_default())).as_ref())
    }

    /// The one CA of a bundle that this token names, or that `proof` is for if it is a chosen one.
    pub(crate) fn find_ca(&self, bundle: &str, proof: &str) -> Option<String> {
        let all = fairlead_tls::pem::certificates(bundle.as_bytes());
        let mut all = all.iter().map(|der| fairlead_tls::pem::encode("CERTIFICATE", der));
        all.find(|ca| if self.is_chosen() { self.proof(ca) == proof } else { self.pins(ca) })
    }

    /// Whether `pem` holds the CA that this token names, and no other certificate.
    pub(crate) fn pins(&self, pem: &str) -> bool {
        fairlead_tls::pem::blocks(pem.as_bytes()).len() == 1 && ca_hash(pem).is_some_and(|hash| hash == self.ca_hash)
    }

    /// 32 bytes for one purpose, which reveal neither the secret nor the bytes of another purpose.
    pub(crate) fn derive(&self, purpose: &str) -> hmac::Tag {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, self.secret.as_bytes()), purpose.as_bytes())
    }

    fn derive_bootstrap(&self, purpose: &str) -> String {
        let bytes = self.derive(purpose);
        let text: String = bytes.as_ref().iter().map(|byte| char::from(ALPHABET[usize::from(*byte) % 36])).collect();
        format!("{}.{}", &text[..6], &text[6..22])
    }

    /// The agents' token of a server's token.
    pub(crate) fn for_agents(&self) -> Token {
        Token { role: Role::Agent, ca_hash: self.ca_hash.clone(), secret: self.derive_bootstrap("agent") }
    }

    /// The bearer token for the apiserver: `ID.SECRET`.
    pub(crate) fn bootstrap(&self) -> String {
        match self.role {
            Role::Server => self.derive_bootstrap("server"),
            Role::Agent => self.secret.clone(),
        }
    }
}

impl fmt::Display for Token {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{PREFIX}.{}.{}.{}", self.role, self.ca_hash, self.secret)
    }
}

impl FromStr for Token {
    type Err = Error;

    fn from_str(text: &str) -> Result<Token, Error> {
        let is_of =
            |text: &str, length, digits: &[u8]| text.len() == length && text.bytes().all(|it| digits.contains(&it));
        let is_hash = |text: &str| is_of(text, 64, &ALPHABET[..16]);
        let parts: Vec<_> = text.trim().splitn(6, '.').collect();
        let (role, hash) = match parts[..] {
            [PREFIX, "server", hash, secret] if is_hash(hash) && is_hash(secret) => (Role::Server, hash),
            [PREFIX, "agent", hash, id, secret]
                if is_hash(hash) && is_of(id, 6, ALPHABET) && is_of(secret, 16, ALPHABET) =>
            {
                (Role::Agent, hash)
            }
            _ => {
                return Err(Error::permanent(
                    "the token is malformed; use the whole content of server-token or agent-token in a server's data directory",
                ));
            }
        };
        Ok(Token { role, ca_hash: hash.to_owned(), secret: parts[3..].join(".") })
    }
}

#[cfg(test)]
mod tests {
    use fairlead_pki::{DAY, Pair};

    use super::*;

    fn ca() -> String {
        Pair::authority("ca", DAY).unwrap().certificate
    }

    #[test]
    fn a_token_parses_whole_and_not_truncated() {
        let server = Token::of_server(&ca(), &"5e".repeat(32));
        for token in [server.for_agents(), server] {
            let text = token.to_string();
            assert!(format!("{text}\n").parse::<Token>().unwrap() == token);
            assert!((0..text.len()).all(|end| text[..end].parse::<Token>().is_err()));
            assert!(format!("{text}.a").parse::<Token>().is_err());
        }
    }

    #[test]
    fn a_token_pins_one_ca_and_no_bundle_that_contains_it() {
        let (ours, other) = (ca(), ca());
        let token = Token::of_server(&ours, &"5e".repeat(32)).for_agents();
        let candidates =
            [ours.clone(), other.clone(), format!("{ours}{other}"), format!("{other}{ours}"), String::new()];
        assert_eq!(candidates.map(|pem| token.pins(&pem)), [true, false, false, false, false]);
    }

    #[test]
    fn a_chosen_token_accepts_only_the_ca_that_its_holder_vouches_for() {
        let (ours, other) = (ca(), ca());
        let server = Token::chosen(Role::Server, "0123456789abcdef\n").unwrap();
        // From Python's hashlib.
        assert_eq!(server.secret, "c33412744cca43904206608cb1b85a3351d07b7b558eb54274cd4c4d2cd44b1f");
        let bundle = format!("{other}{ours}");
        let found = server.find_ca(&bundle, &server.proof(&ours)).unwrap();
        assert!(Token::of_server(&ours, "").pins(&found));
        assert_eq!(server.find_ca(&other, &server.proof(&ours)), None);
        assert_eq!(server.find_ca(&bundle, &server.for_agents().proof(&ours)), None);
        assert_eq!(server.find_ca(&bundle, ""), None);
        for text in ["short", "two words, and long enough", &Token::of_server(&ours, &server.secret).to_string()] {
            assert!(Token::chosen(Role::Server, text).is_err(), "{text}");
        }
    }

    /// Existing clusters depend on the derivation. The values are from Python's hmac.
    #[test]
    fn the_bootstrap_tokens_of_a_secret_do_not_change() {
        let server = Token::of_server(&ca(), &"5e".repeat(32));
        assert_eq!(
            [server.bootstrap(), server.for_agents().bootstrap()],
            ["9y4s55.1o1b17s2ddnofou5", "75xr76.rbjkra0q49wsd4ib"]
        );
    }

    #[test]
    fn a_token_file_may_begin_with_a_byte_order_mark() {
        let (file, token) = (tempfile::NamedTempFile::new().unwrap(), Token::of_server(&ca(), &"5e".repeat(32)));
        let marked = format!("\u{feff}{token}\r\n");
        let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [format!("{token}\n").into_bytes(), marked.into_bytes(), utf16] {
            std::fs::write(&file, bytes).unwrap();
            let read = Token::of_text(Role::Server, &crate::options::read_token(&file).unwrap()).unwrap();
            assert_eq!(read.to_string(), token.to_string());
        }
    }
}
