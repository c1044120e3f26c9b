//! Splits a command line into flags: `--name=value`, `--name value`, or `--name` alone for a boolean, with one dash or two.
//!
//! The caller knows which flags exist and which are booleans. No component takes positional arguments, so they are errors.

use std::ffi::OsString;

use thiserror::Error;

/// The Go library whose command lines must be accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    /// The standard `flag` package, as in etcd. Nothing may follow `--`.
    Standard,
    /// pflag, as in Kubernetes. `-v2` means `-v=2`, underscores in names mean dashes, and `--` is skipped.
    Pflag,
}

/// An argument that is not a well-formed flag.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Error {
    /// The argument is not UTF-8.
    #[error("{0:?} is not UTF-8")]
    NotUtf8(OsString),
    /// The argument is neither a flag nor a flag's value.
    #[error("unexpected argument {0:?}")]
    Positional(String),
    /// The argument has three dashes or no name.
    #[error("bad flag syntax: {0}")]
    Malformed(String),
    /// The command line ends where this flag's value should be.
    #[error("--{0} needs a value")]
    MissingValue(String),
}

/// One flag of a command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flag {
    /// The name, without leading dashes.
    pub name: String,
    /// The value, if it is in the same argument.
    pub inline: Option<String>,
}

/// The remaining arguments of a command line.
#[derive(Debug)]
pub struct Args<I> {
    syntax: Syntax,
    rest: I,
}

impl<I: Iterator<Item = OsString>> Args<I> {
    /// Starts at the first of `args`, which exclude the program's name.
    pub fn new(syntax: Syntax, args: impl IntoIterator<IntoIter = I>) -> Args<I> {
        Args { syntax, rest: args.into_iter() }
    }

    /// The next flag, or `None` at the end. Call [`Args::value`] for it before asking for another.
    ///
    /// # Errors
    /// When the next argument is not a well-formed flag.
    pub fn next_flag(&mut self) -> Result<Option<Flag>, Error> {
        while let Some(arg) = self.next_arg()? {
            match (arg.as_str(), self.syntax) {
                ("--", Syntax::Pflag) => {}
                ("--", Syntax::Standard) => {
                    return self.next_arg()?.map_or(Ok(None), |arg| Err(Error::Positional(arg)));
                }
                _ => return split(arg, self.syntax).map(Some),
            }
        }
        Ok(None)
    }

    /// The value of the flag that was read last: the inline one, `true` for a boolean without one, or else the next argument.
    ///
    /// # Errors
    /// When the next argument is needed, and is missing or not UTF-8.
    pub fn value(&mut self, flag: &Flag, is_boolean: bool) -> Result<String, Error> {
        match &flag.inline {
            Some(value) => Ok(value.clone()),
            None if is_boolean => Ok("true".to_owned()),
            None => self.next_arg()?.ok_or_else(|| Error::MissingValue(flag.name.clone())),
        }
    }

    fn next_arg(&mut self) -> Result<Option<String>, Error> {
        self.rest.next().map(|arg| arg.into_string().map_err(Error::NotUtf8)).transpose()
    }
}

fn split(arg: String, syntax: Syntax) -> Result<Flag, Error> {
    let Some(body) = arg.strip_prefix("--").or_else(|| arg.strip_prefix('-')).filter(|body| !body.is_empty()) else {
        return Err(Error::Positional(arg));
    };
    if body.starts_with(['-', '=']) {
        return Err(Error::Malformed(arg));
    }
    let level = arg.strip_prefix("-v").filter(|level| level.starts_with(|first: char| first.is_ascii_digit()));
    let (name, inline) = match (level, body.split_once('=')) {
        (Some(level), _) if syntax == Syntax::Pflag => ("v", Some(level)),
        (_, Some((name, value))) => (name, Some(value)),
        (_, None) => (body, None),
    };
    let name = if syntax == Syntax::Pflag { name.replace('_', "-") } else { name.to_owned() };
    Ok(Flag { name, inline: inline.map(str::to_owned) })
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt as _;

    use super::*;

    /// The flags as `name:value`. Only `b` is a boolean.
    fn parse(syntax: Syntax, line: &str) -> Result<String, Error> {
        let (mut args, mut flags) = (Args::new(syntax, line.split(' ').map(OsString::from)), Vec::new());
        while let Some(flag) = args.next_flag()? {
            flags.push(format!("{}:{}", flag.name, args.value(&flag, flag.name == "b")?));
        }
        Ok(flags.join(" "))
    }

    #[test]
    fn values_are_inline_or_the_next_argument() {
        for syntax in [Syntax::Standard, Syntax::Pflag] {
            let flags = parse(syntax, "--a=x=y -a --b --b -b=false --c= -v 2 --");
            assert_eq!(flags.as_deref(), Ok("a:x=y a:--b b:true b:false c: v:2"));
        }
    }

    #[test]
    fn only_pflag_has_shorthand_underscores_and_flags_after_two_dashes() {
        assert_eq!(parse(Syntax::Pflag, "-v2 --a_b=c_d -- -version=raw").as_deref(), Ok("v:2 a-b:c_d version:raw"));
        assert_eq!(parse(Syntax::Standard, "-v2 x --a_b=c").as_deref(), Ok("v2:x a_b:c"));
        assert_eq!(parse(Syntax::Standard, "-- --b"), Err(Error::Positional("--b".into())));
    }

    #[test]
    fn malformed_arguments_are_errors() {
        for (line, error) in [
            ("--b true", Error::Positional("true".into())),
            ("-", Error::Positional("-".into())),
            ("---a", Error::Malformed("---a".into())),
            ("--=a", Error::Malformed("--=a".into())),
            ("--a", Error::MissingValue("a".into())),
        ] {
            assert_eq!(parse(Syntax::Pflag, line), Err(error), "{line}");
        }
        let bytes = OsString::from_vec(vec![b'-', 0xff]);
        assert_eq!(Args::new(Syntax::Standard, [bytes.clone()]).next_flag(), Err(Error::NotUtf8(bytes)));
    }
}
