//! The command line, by Go's rules: `-x v`, `--x v`, `-x=v`, `--x=v`; booleans only `--b` or `--b=false`.
//!
//! Parsing ends at `--` or the first word that is no flag; the server takes no such words, so they are refused.
//! Of a flag given twice the last one counts. Source: Go `flag.FlagSet.parseOne`.

use std::ffi::OsString;

use fairlead_gocompat::flag::{self, Args, Syntax};
use fairlead_gocompat::nearest;
use fairlead_store::base::config::Invalid;

use super::settings::{Origin, Settings};
use super::table;

/// What the command line asks for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Asked {
    Help,
    Settings,
}

/// Reads the command line (without the program's name) into `settings`.
///
/// # Errors
/// An unknown flag, a missing or malformed value, a word that is no flag.
pub(super) fn parse(args: impl IntoIterator<Item = OsString>, settings: &mut Settings) -> Result<Asked, Invalid> {
    let mut args = Args::new(Syntax::Standard, args);
    while let Some(found) = args.next_flag().map_err(malformed)? {
        let name = found.name.as_str();
        let Some(flag) = table::find(name) else {
            if matches!(name, "help" | "h") {
                return Ok(Asked::Help);
            }
            return Err(unknown(name));
        };
        let value = args.value(&found, flag.is_boolean()).map_err(malformed)?;
        settings.set(flag, Origin::Flag, &format!("--{name}"), value)?;
    }
    Ok(Asked::Settings)
}

fn malformed(error: flag::Error) -> Invalid {
    match error {
        flag::Error::NotUtf8(arg) => Invalid::new(
            format!("invalid argument {arg:?}"),
            "it is not UTF-8",
            "names and paths of printable characters",
        ),
        flag::Error::Positional(word) => no_flag(&word),
        flag::Error::Malformed(_) => {
            Invalid::new(error.to_string(), "a flag is one or two dashes followed by a name", "--NAME=VALUE")
        }
        flag::Error::MissingValue(name) => {
            let remedy = format!("--{name}=VALUE ({})", table::find(&name).map_or("", |flag| flag.help));
            Invalid::new(format!("flag needs an argument: --{name}"), "its value is missing", remedy)
        }
    }
}

fn unknown(name: &str) -> Invalid {
    let remedy = match nearest(name, table::names()) {
        Some(near) => format!("--{near}"),
        None => "--help for the list of flags".to_owned(),
    };
    Invalid::new(
        format!("unknown flag --{name}"),
        "neither etcd 3.4 to 3.7 nor this store has a flag of that name",
        remedy,
    )
}

fn no_flag(word: &str) -> Invalid {
    let (why, remedy) = match word {
        "gateway" | "grpc-proxy" => {
            return Invalid::new(
                format!("`etcd {word}` is not supported"),
                "Fairlead replaces etcd's server, not its proxies",
                format!("etcd's own binary for `etcd {word} start`, with Fairlead's members as its --endpoints"),
            );
        }
        "true" | "false" => ("a boolean flag takes its value only after an equals sign", "--FLAG=false"),
        _ => ("the server takes flags only", "--NAME=VALUE, with quotes around values that contain spaces"),
    };
    Invalid::new(format!("{word:?} is not a valid flag"), why, remedy)
}
