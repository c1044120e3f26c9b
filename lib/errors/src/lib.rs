//! An error's causes as text, for messages and logs.

use std::error::Error;
use std::iter::successors;

/// An error with its causes, in one line. A cause that the line already ends with is not repeated.
pub fn chain(error: &dyn Error) -> String {
    let mut line = error.to_string();
    for cause in successors(error.source(), |&cause| cause.source()).map(ToString::to_string) {
        if !line.ends_with(&cause) {
            line = format!("{line}: {cause}");
        }
    }
    line
}

/// The message of the last cause. Libraries for HTTP wrap it in errors that say only which layer has failed.
pub fn root_cause(error: &dyn Error) -> String {
    successors(error.source(), |&cause| cause.source()).last().map_or_else(|| error.to_string(), ToString::to_string)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct Layer(&'static str, #[source] Option<Box<dyn Error>>);

    fn nested(messages: &[&'static str]) -> Box<dyn Error> {
        messages.iter().rfold(None, |cause, message| Some(Box::new(Layer(message, cause)) as _)).unwrap()
    }

    #[test]
    fn each_cause_is_shown_once() {
        for (messages, line, root) in [
            (&["timeout"][..], "timeout", "timeout"),
            (&["put", "connect", "refused"], "put: connect: refused", "refused"),
            (&["put", "connect: refused", "refused"], "put: connect: refused", "refused"),
        ] {
            let error = nested(messages);
            assert_eq!([chain(&*error), root_cause(&*error)], [line, root]);
        }
    }
}
