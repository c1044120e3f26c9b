//! What requests say about who sends them, kept fresh: tokens out of files and out of programs.
//!
//! Promises: a token file is read anew each minute, and the last token is kept while it cannot be read; a program runs once
//! for all that wait, and again when what it gave has expired or was refused.
//! Source: client-go `transport/token_source.go`.

mod exec;
mod oidc;
mod runs;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
pub(super) use exec::{Exec, Interactive};
use fairlead_tls::client::Identity;
use http::HeaderValue;
pub(super) use oidc::Oidc;
use runs::Runs;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::config::{Login, Source};
use super::error::{BoxError, Error};

/// How long the content of a token file is believed.
const TOKEN_FILE_AGE_MAX: Duration = Duration::from_secs(60);

/// The part of a token's time after which the next one is asked for.
const TOKEN_USED_UP: f64 = 0.8;

/// The credentials of one user of one server.
pub(super) struct Credentials {
    login: Login,
    fresh: Mutex<Option<Fresh>>,
    /// In place of `login`, for a plugin or OIDC.
    runs: Option<Runs>,
}

/// What a file or a program has given.
#[derive(Clone, Debug)]
struct Fresh {
    authorization: Option<HeaderValue>,
    identity: Option<Identity>,
    until: Option<Instant>,
}

impl Credentials {
    pub(super) fn new(login: Login) -> Credentials {
        match login {
            Login::Exec(plugin) => Credentials::exec(Exec { plugin, interactive: None, cluster: None }),
            login => Credentials { login, fresh: Mutex::new(None), runs: None },
        }
    }

    pub(super) fn exec(exec: Exec) -> Credentials {
        Credentials::running(exec.plugin.command.display().to_string(), Box::new(move || Box::pin(exec.clone().run())))
    }

    pub(super) fn oidc(oidc: Oidc) -> Credentials {
        Credentials::running("the auth-provider oidc".to_owned(), Box::new(move || Box::pin(oidc.clone().run())))
    }

    fn running(what: String, run: runs::Run) -> Credentials {
        Credentials { login: Login::None, fresh: Mutex::new(None), runs: Some(Runs::new(what, run)) }
    }

    /// Precedes each request. Returns the serial number of the login, or 0 if these credentials need none.
    pub(super) async fn log_in(&self) -> Result<u64, Error> {
        match &self.runs {
            Some(runs) => runs.log_in().await,
            None => Ok(0),
        }
    }

    pub(super) fn is_logging_in(&self) -> bool {
        self.runs.as_ref().is_some_and(Runs::is_running)
    }

    /// The `Authorization` header of now.
    pub(super) async fn authorization(&self) -> Result<Option<HeaderValue>, Error> {
        match &self.login {
            Login::None | Login::Exec(_) | Login::Shared(_) => {
                self.runs.as_ref().map_or(Ok(None), |runs| Ok(runs.last()?.authorization))
            }
            Login::Token(token) => bearer(token).map(Some),
            Login::Basic { name, password } => {
                let pair = STANDARD.encode(format!("{name}:{password}"));
                header(&format!("Basic {pair}"), "name and password").map(Some)
            }
            Login::TokenFile(_) | Login::Tokens(_) => Ok(self.fresh().await?.authorization),
        }
    }

    /// The client certificate that a program has given.
    pub(super) fn identity(&self) -> Result<Option<Identity>, Error> {
        self.runs.as_ref().map_or(Ok(None), |runs| Ok(runs.last()?.identity))
    }

    /// The server did not believe us. Says whether another try may go better.
    pub(super) async fn refused(&self, serial: u64) -> bool {
        if let Some(runs) = &self.runs {
            return runs.rejected(serial);
        }
        *self.fresh.lock().await = None;
        matches!(self.login, Login::TokenFile(_) | Login::Tokens(_))
    }

    async fn fresh(&self) -> Result<Fresh, Error> {
        let mut kept = self.fresh.lock().await;
        if let Some(fresh) = kept.as_ref().filter(|fresh| fresh.until.is_none_or(|until| Instant::now() < until)) {
            return Ok(fresh.clone());
        }
        let fresh = match &self.login {
            Login::Tokens(source) => {
                let (token, good_for) = source.0.token().await.map_err(|error| none("the token source", error))?;
                // A request takes its time, and so does the next token.
                let until = Some(Instant::now() + good_for.mul_f64(TOKEN_USED_UP));
                Fresh { authorization: Some(bearer(&token)?), identity: None, until }
            }
            Login::TokenFile(path) => match (Source::File(path.clone()).read().await, kept.as_ref()) {
                (Ok(bytes), _) => Fresh {
                    authorization: Some(bearer(String::from_utf8_lossy(&bytes).trim())?),
                    identity: None,
                    until: Some(Instant::now() + TOKEN_FILE_AGE_MAX),
                },
                (Err(error), Some(old)) => {
                    tracing::warn!(%error, "failed to reload the token file; using the previous token");
                    Fresh { until: Some(Instant::now() + TOKEN_FILE_AGE_MAX), ..old.clone() }
                }
                (Err(error), None) => return Err(none("the token file", error)),
            },
            _ => unreachable!("only what changes is asked again"),
        };
        *kept = Some(fresh.clone());
        Ok(fresh)
    }
}

fn none(what: impl Into<String>, source: impl Into<BoxError>) -> Error {
    Error::Credentials { what: what.into(), source: source.into() }
}

fn bearer(token: &str) -> Result<HeaderValue, Error> {
    header(&format!("Bearer {token}"), "the token")
}

fn header(text: &str, what: &str) -> Result<HeaderValue, Error> {
    let mut value = HeaderValue::from_bytes(text.as_bytes()).map_err(|error| none(what, error))?;
    value.set_sensitive(true);
    Ok(value)
}

/// When the wall clock will show these seconds since 1970; `None` for never.
fn instant_at(seconds: i64) -> Option<Instant> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Instant::now().checked_add(Duration::from_secs(seconds.try_into().unwrap_or_default()).saturating_sub(now))
}

#[cfg(any(test, fuzzing))]
pub(super) fn fuzz(text: &str) {
    let _ = (exec::parse("v1", text.as_bytes()), oidc::parse(text));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rest::Plugin;

    fn plugin(script: &str) -> Plugin {
        Plugin {
            api_version: "client.authentication.k8s.io/v1".to_owned(),
            command: "sh".into(),
            arguments: vec!["-c".to_owned(), script.to_owned()],
            environment: vec![("WORD".to_owned(), "secret".to_owned())],
            install_hint: String::new(),
        }
    }

    #[tokio::test]
    async fn a_program_is_asked_once_until_what_it_gave_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let count = folder.path().join("count");
        let script = format!(
            r#"echo x >> {}; echo '{{"apiVersion":"client.authentication.k8s.io/v1","kind":"ExecCredential","status":{{"token":"'$WORD'"}}}}'"#,
            count.display()
        );
        let credentials = Credentials::new(Login::Exec(plugin(&script)));
        for _ in 0..2 {
            credentials.log_in().await.unwrap();
            let header = credentials.authorization().await.unwrap().unwrap();
            assert_eq!(header.to_str().unwrap(), "Bearer secret");
        }
        assert_eq!(std::fs::read(&count).unwrap(), b"x\n");
        assert!(credentials.refused(1).await);
        credentials.log_in().await.unwrap();
        assert_eq!(std::fs::read(&count).unwrap(), b"x\nx\n");
    }

    #[tokio::test]
    async fn a_program_that_fails_gives_no_credentials() {
        for script in ["exit 3", "echo '{}'", "echo nonsense", "exec yes 2>&-"] {
            let credentials = Credentials::new(Login::Exec(plugin(script)));
            assert!(matches!(credentials.log_in().await, Err(Error::Credentials { .. })), "{script}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_token_file_is_read_anew_and_its_last_token_kept() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("token");
        let credentials = Credentials::new(Login::TokenFile(path.clone()));
        assert!(matches!(credentials.authorization().await, Err(Error::Credentials { .. })));
        std::fs::write(&path, "one\n").unwrap();
        let said = async || credentials.authorization().await.unwrap().unwrap().to_str().unwrap().to_owned();
        assert_eq!(said().await, "Bearer one");
        std::fs::write(&path, "two").unwrap();
        assert_eq!(said().await, "Bearer one");
        tokio::time::advance(TOKEN_FILE_AGE_MAX).await;
        assert_eq!(said().await, "Bearer two");
        std::fs::remove_file(&path).unwrap();
        tokio::time::advance(TOKEN_FILE_AGE_MAX).await;
        assert_eq!(said().await, "Bearer two");
    }
}
