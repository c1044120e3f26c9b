//! The cluster and the user that a kubectl command line selects.
//!
//! Its `--as` is not applied: the journal also names the user that impersonates.

use std::ffi::OsString;

use fairlead_client::rest::{Config, Kubeconfig, Login, Proxy, Source};

use crate::flags::{is_unconfigured, options};
use crate::{Error, Flags, Session};

/// The arguments before `--`.
struct Arguments(Vec<String>);

impl Arguments {
    fn new(command: &[OsString]) -> Arguments {
        let words = command.iter().map(|word| word.to_string_lossy().into_owned());
        Arguments(words.take_while(|word| word != "--").collect())
    }

    /// The last value of a flag with one of these spellings.
    fn last(&self, names: &[&str]) -> Option<&str> {
        self.0.iter().enumerate().rev().find_map(|(at, word)| {
            names.iter().find_map(|name| match word.strip_prefix(name)? {
                "" => self.0.get(at + 1).map(String::as_str),
                rest => rest.strip_prefix('=').or((name.len() == 2).then_some(rest)),
            })
        })
    }

    /// kubectl ignores a flag whose value is empty.
    fn value(&self, names: &[&str]) -> Option<&str> {
        self.last(names).filter(|value| !value.is_empty())
    }

    fn has(&self, word: &str) -> bool {
        self.0.iter().any(|each| each == word)
    }

    /// In commands that bind a role, `--user` names a subject.
    fn user(&self) -> Option<&str> {
        let binds = self.has("create") && (self.has("rolebinding") || self.has("clusterrolebinding"))
            || self.has("set") && self.has("subject");
        self.value(&["--user"]).filter(|_| !binds)
    }

    fn server(&self) -> Option<&str> {
        self.value(&["--server", "-s"])
    }

    fn apply(&self, config: &mut Config) {
        let file = |name| self.value(&[name]).map(|path| Source::File(path.into()));
        if let Some(server) = self.server() {
            config.server = if server.contains("://") { server.to_owned() } else { format!("https://{server}") };
            config.server_name = None;
        }
        if let Some(name) = self.value(&["--tls-server-name"]) {
            config.server_name = Some(name.to_owned());
        }
        let unverified = self.has("--insecure-skip-tls-verify") || self.has("--insecure-skip-tls-verify=true");
        let ca = file("--certificate-authority");
        if ca.is_some() || unverified {
            (config.ca, config.unverified) = (ca, unverified);
        }
        if let Some(identity) = file("--client-certificate").zip(file("--client-key")) {
            config.identity = Some(identity);
        }
        if let Some(token) = self.value(&["--token"]) {
            config.login = Login::Token(token.to_owned());
        }
        // kubectl sends no credentials without TLS.
        if config.server.starts_with("http://") {
            config.login = Login::None;
        }
    }
}

impl Flags {
    /// Like [`Flags::session`], with the connection flags of a kubectl command line on top.
    ///
    /// # Errors
    /// If the kubeconfig cannot be used.
    pub fn session_of_kubectl(&self, command: &[OsString]) -> Result<Session, Error> {
        let (arguments, mut flags) = (Arguments::new(command), self.clone());
        flags.kubeconfig = arguments.value(&["--kubeconfig"]).map(Into::into).or(flags.kubeconfig);
        flags.context = arguments.last(&["--context"]).map(str::to_owned).or(flags.context);
        // `kubectl config set-...` stores such flags, and connects nowhere.
        if arguments.0.windows(2).any(|pair| pair[0] == "config" && pair[1].starts_with("set-")) {
            return flags.session();
        }
        let (context, cluster) = (flags.named_context(), arguments.value(&["--cluster"]));
        let file = flags.read().map(Kubeconfig::interactive);
        let mut config = match file.and_then(|file| file.config_with(context, cluster, arguments.user())) {
            // With a server, kubectl needs no kubeconfig.
            Err(error) if arguments.server().is_some() && is_unconfigured(&error) => {
                Config { proxy: Proxy::Environment, ..Config::default() }
            }
            config => config.or_else(|error| flags.in_cluster(error))?,
        };
        arguments.apply(&mut config);
        flags.impersonate(&mut config)?;
        flags.connect(&config, None, options())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments(line: &str) -> Arguments {
        Arguments::new(&line.split(' ').map(OsString::from).collect::<Vec<_>>())
    }

    #[test]
    fn flags_are_read_as_kubectl_reads_them() {
        for line in ["-s a", "-sa", "-s=a", "-s b --server a", "--server=a --server-side=true -- --server=b"] {
            assert_eq!(arguments(line).server(), Some("a"), "{line}");
        }
        assert_eq!(arguments("-s a --server=").server(), None);
        assert_eq!(Flags { context: Some(String::new()), ..Flags::default() }.named_context(), None);
        assert_eq!(arguments("delete rolebinding x --user=a").user(), Some("a"));
        assert_eq!(arguments("create rolebinding x --user=a").user(), None);
    }

    #[test]
    fn a_token_is_sent_only_over_tls() {
        for (line, is_sent) in [("--token=t -s a:1", true), ("--token=t -s http://a:1", false)] {
            let mut config = Config::default();
            arguments(line).apply(&mut config);
            assert_eq!(matches!(config.login, Login::Token(_)), is_sent);
        }
    }
}
