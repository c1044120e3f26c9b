//! The tokens and the encryption keys in a server's data directory. They repeat a part of `cluster.json`, so after that was replaced by
//! an outdated copy they are the last ones. A file is overwritten only if `cluster.json` has its secret, or has revoked it.

use fairlead_files::PRIVATE;
use fairlead_pki::files;

use crate::encryption;
use crate::error::Result;
use crate::secrets::Secrets;
use crate::state::{CLUSTER, DataDir, keep_aside};
use crate::token::{Role, Token};

fn name(role: Role) -> String {
    format!("{role}-token")
}

pub(crate) fn stored_token(data: &DataDir, role: Role) -> Result<Option<Token>> {
    Ok(files::read(&data.file(name(role)))?.and_then(|text| text.trim().parse().ok()))
}

pub(crate) fn check_readable(data: &DataDir) -> Result<()> {
    stored_token(data, Role::Server).and(stored_token(data, Role::Agent)).map(drop)
}

/// Decrypts keys from the store with the token of `own`, or else with the one in `server-token`.
pub(crate) fn decrypt(data: &DataDir, own: &Secrets, open: &dyn Fn(&Token) -> Result<Secrets>) -> Result<Secrets> {
    open(&own.token()).or_else(|error| open(&stored_token(data, Role::Server)?.ok_or(error)?))
}

/// Secrets are random, so two different ones do not agree in three quarters of their characters.
fn is_damaged_copy(token: &Token, own: &Token) -> bool {
    token.secret.bytes().zip(own.secret.bytes()).filter(|(a, b)| a == b).count() * 4 > own.secret.len() * 3
}

/// Fails if [`write()`] would destroy a secret.
pub(crate) fn check(data: &DataDir, secrets: &Secrets, is_encrypted: bool) -> Result<()> {
    let mut newer = Vec::new();
    for own in [secrets.token(), secrets.agent_token()] {
        let unknown =
            stored_token(data, own.role)?.filter(|token| !secrets.has_had(token) && !is_damaged_copy(token, &own));
        newer.extend(unknown.map(|_| name(own.role)));
    }
    if is_encrypted && files::read(&data.file(encryption::CONFIG))?.is_some_and(|it| !secrets.encryption.covers(&it)) {
        newer.push(encryption::CONFIG.to_owned());
    }
    if newer.is_empty() {
        return Ok(());
    }
    Err(data.error(format_args!(
        "has secrets in {} that {CLUSTER} lacks, and they may be the last copy; use the {CLUSTER} from after the last rotation, \
         or if this one is right, move those files to a safe place",
        newer.join(", ")
    )))
}

pub(crate) fn write(data: &DataDir, secrets: &Secrets, is_encrypted: bool) -> Result<()> {
    check(data, secrets, is_encrypted)?;
    for token in [secrets.token(), secrets.agent_token()] {
        let name = name(token.role);
        // It may be the text of a chosen token.
        if let Some(text) = files::read(&data.file(&name))?.filter(|text| text.trim().parse::<Token>().is_err()) {
            keep_aside(&data.file(&name), &text, PRIVATE)?;
        }
        data.write(&name, &format!("{token}\n"))?;
    }
    if is_encrypted { data.write(encryption::CONFIG, &secrets.encryption.config(secrets.is_hub)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outdated_keys_overwrite_no_token_and_no_encryption_key() {
        let old = Secrets::generate("10.42.0.0/16".into(), "10.43.0.0/16".into()).unwrap();
        let rotated =
            [(old.with_new_tokens(None, None), "server-token"), (old.with_new_encryption_key(), encryption::CONFIG)];
        for (new, name) in rotated {
            let temporary = tempfile::TempDir::new().unwrap();
            let data = DataDir::open(temporary.path(), Role::Server).unwrap();
            let read = || std::fs::read(data.file(name)).unwrap();
            write(&data, &old, true).unwrap();
            write(&data, &new.unwrap(), true).unwrap();
            let before = read();
            assert!(write(&data, &old, true).unwrap_err().to_string().contains(name));
            assert_eq!(read(), before);
        }
    }
}
