//! What the builders of all components share. Each flag is one argument, `--NAME=VALUE`, in the order of the calls.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

/// The paths of a certificate and of its private key.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PairFiles {
    /// The certificate, in PEM.
    pub certificate: PathBuf,
    /// The private key, in PEM.
    pub key: PathBuf,
}

impl PairFiles {
    /// `STEM.crt` and `STEM.key` in `directory`.
    pub fn new(directory: &Path, stem: &str) -> PairFiles {
        PairFiles { certificate: directory.join(format!("{stem}.crt")), key: directory.join(format!("{stem}.key")) }
    }
}

pub(crate) fn flag(name: &str, value: &OsStr) -> OsString {
    let mut flag = OsString::from(format!("--{name}="));
    flag.push(value);
    flag
}

/// Declares a builder, with the methods that do not depend on its component.
macro_rules! builder {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default)]
        pub struct $name(Vec<std::ffi::OsString>);

        impl $name {
            /// Adds a flag by its name.
            pub fn set(&mut self, name: &str, value: &str) -> &mut Self {
                self.extend(&[$crate::builder::flag(name, value.as_ref())])
            }

            /// Adds a flag whose value is a path.
            pub fn file(&mut self, name: &str, path: &std::path::Path) -> &mut Self {
                self.extend(&[$crate::builder::flag(name, path.as_os_str())])
            }

            /// Adds the two flags that name a certificate and its key.
            pub fn pair(&mut self, certificate: &str, key: &str, files: &$crate::PairFiles) -> &mut Self {
                self.file(certificate, &files.certificate).file(key, &files.key)
            }

            /// Appends arguments unchanged.
            pub fn extend(&mut self, args: &[std::ffi::OsString]) -> &mut Self {
                self.0.extend_from_slice(args);
                self
            }

            /// The arguments, without the program and the subcommand.
            pub fn args(&self) -> Vec<std::ffi::OsString> {
                self.0.clone()
            }

            /// Like [`Self::args`], with invalid UTF-8 replaced.
            pub fn strings(&self) -> Vec<String> {
                self.0.iter().map(|arg| arg.to_string_lossy().into_owned()).collect()
            }
        }
    };
}
pub(crate) use builder;

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStrExt as _;

    use super::*;
    use crate::NodeFlags;

    #[test]
    fn arguments_keep_their_order_and_their_bytes() {
        let path = Path::new(OsStr::from_bytes(b"a \xff"));
        let args = NodeFlags::default().kubeconfig(path).extend(&["--kubeconfig=b".into()]).args();
        assert_eq!(args, [OsStr::from_bytes(b"--kubeconfig=a \xff"), OsStr::new("--kubeconfig=b")]);
    }
}
