//! htpasswd files, and the check of a request's password.
//!
//! Hashes are slow by design. Each file computes one at a time, off the workers, and remembers a digest of each right password.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use fairlead_typed::core_v1::Secret;
use http::HeaderValue;
use md5::{Digest as _, Md5};
use sha1::Sha1;
use sha2::Sha256;
use tokio::sync::Semaphore;

const CREDENTIALS_BYTES_MAX: usize = 1024;
/// The highest that `htpasswd` writes.
const BCRYPT_COST_MAX: u32 = 17;

#[derive(Clone)]
enum Hash {
    Bcrypt(String),
    Md5 {
        magic: &'static str,
        salt: String,
        sum: String,
    },
    /// The digest, followed by its salt.
    Sha1(Vec<u8>),
}

pub(crate) struct Passwords {
    users: HashMap<Vec<u8>, (Hash, OnceLock<[u8; 32]>)>,
    /// Random, so that the time of a comparison reveals nothing.
    salt: [u8; 16],
    turn: Arc<Semaphore>,
}

impl fmt::Debug for Passwords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Passwords")
    }
}

/// The checksum of crypt(3)'s MD5 scheme, which Apache uses with another `magic`.
fn md5_crypt(password: &[u8], magic: &str, salt: &[u8]) -> String {
    const DIGITS: &[u8] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let mut input = [password, magic.as_bytes(), salt].concat();
    input.extend(Md5::digest([password, salt, password].concat()).iter().cycle().take(password.len()));
    let bits = (0..usize::BITS).map(|shift| password.len() >> shift).take_while(|rest| *rest > 0);
    input.extend(bits.map(|rest| if rest & 1 == 1 { 0 } else { password[0] }));
    let sum = (0..1000).fold(Md5::digest(input), |sum, round| {
        let (first, last) = if round % 2 == 1 { (password, &sum[..]) } else { (&sum[..], password) };
        let [salt, again] =
            [(salt, 3), (password, 7)].map(|(part, period)| if round % period == 0 { &[][..] } else { part });
        Md5::digest([first, salt, again, last].concat())
    });
    let groups: [&[usize]; 6] = [&[0, 6, 12], &[1, 7, 13], &[2, 8, 14], &[3, 9, 15], &[4, 10, 5], &[11]];
    let digits = groups.into_iter().flat_map(|group| {
        let number = group.iter().fold(0, |number, at| number << 8 | usize::from(sum[*at]));
        (0..=group.len()).map(move |place| char::from(DIGITS[number >> (6 * place) & 63]))
    });
    digits.collect()
}

impl Hash {
    fn parse(text: &str) -> Option<Hash> {
        if let Some(magic) = ["$apr1$", "$1$"].into_iter().find(|magic| text.starts_with(magic)) {
            let (salt, sum) = text[magic.len()..].split_once('$').filter(|(salt, _)| salt.len() <= 8)?;
            return Some(Hash::Md5 { magic, salt: salt.into(), sum: sum.into() });
        }
        match text.split_once('}') {
            Some(("{PLAIN", password)) => Some(Hash::Sha1(Sha1::digest(password).to_vec())),
            Some(("{SHA" | "{SSHA", rest)) => {
                BASE64_STANDARD.decode(rest).ok().filter(|it| it.len() >= 20).map(Hash::Sha1)
            }
            _ => (text.parse::<bcrypt::HashParts>().ok()?.get_cost() <= BCRYPT_COST_MAX)
                .then(|| Hash::Bcrypt(text.into())),
        }
    }

    fn accepts(&self, password: &[u8]) -> bool {
        match self {
            Hash::Bcrypt(text) => bcrypt::verify(password, text).unwrap_or(false),
            Hash::Md5 { magic, salt, sum } => md5_crypt(password, magic, salt.as_bytes()) == *sum,
            Hash::Sha1(bytes) => Sha1::digest([password, &bytes[20..]].concat())[..] == bytes[..20],
        }
    }
}

impl Passwords {
    /// The error quotes nothing, since it becomes an event.
    pub(crate) fn parse(file: &[u8]) -> Result<Passwords, String> {
        let (text, mut users) = (String::from_utf8_lossy(file), HashMap::new());
        for (index, line) in text.lines().map(str::trim).filter(|it| !it.is_empty() && !it.starts_with('#')).enumerate()
        {
            let mut fields = line.split(':');
            let Some((user, hash)) = fields.next().zip(fields.next().and_then(Hash::parse)) else {
                return Err(format!(
                    "entry {} has no bcrypt, MD5 or SHA-1 hash; create it with htpasswd -B",
                    index + 1
                ));
            };
            users.entry(user.into()).or_insert((hash, OnceLock::new()));
        }
        Ok(Passwords { users, salt: rand::random(), turn: Arc::new(Semaphore::new(1)) })
    }

    pub(crate) fn of_map(secret: &Secret) -> Result<Passwords, String> {
        let lines = secret.data().iter().flat_map(|(user, hash)| [user.as_bytes(), b":", &hash, b"\n"].concat());
        Passwords::parse(&Vec::from_iter(lines))
    }

    /// `None` unless the header has a user's password.
    pub(crate) async fn check(&self, authorization: Option<&HeaderValue>) -> Option<()> {
        let (_, encoded) =
            authorization?.to_str().ok()?.split_once(' ').filter(|it| it.0.eq_ignore_ascii_case("basic"))?;
        let credentials = BASE64_STANDARD.decode(encoded.trim()).ok().filter(|it| it.len() <= CREDENTIALS_BYTES_MAX)?;
        let colon = credentials.iter().position(|byte| *byte == b':')?;
        let (hash, known) = self.users.get(&credentials[..colon])?;
        let digest: [u8; 32] = Sha256::new_with_prefix(self.salt).chain_update(&credentials).finalize().into();
        if known.get() == Some(&digest) {
            return Some(());
        }
        let (hash, turn) = (hash.clone(), self.turn.clone().acquire_owned().await.ok()?);
        let (is_right, _) =
            fairlead_task::spawn_blocking(move || (hash.accepts(&credentials[colon + 1..]), turn)).await.ok()?;
        is_right.then(|| _ = known.set(digest))
    }
}
