//! A `Status` out of the object that a server has answered.
//!
//! Promises: what [`Status::to_object`] makes is read back; a reason that we do not know is [`Reason::Unknown`] and kept as a word,
//! and an answer without code gets its reason's.

use super::{Cause, Details, Reason, Status};
use crate::object::{Map, Object, Value};

const REASONS: [Reason; 19] = [
    Reason::BadRequest,
    Reason::Unauthorized,
    Reason::Forbidden,
    Reason::NotFound,
    Reason::MethodNotAllowed,
    Reason::NotAcceptable,
    Reason::AlreadyExists,
    Reason::Conflict,
    Reason::Gone,
    Reason::Expired,
    Reason::RequestEntityTooLarge,
    Reason::UnsupportedMediaType,
    Reason::Invalid,
    Reason::TooManyRequests,
    Reason::InternalError,
    Reason::ServerTimeout,
    Reason::StorageReadError,
    Reason::ServiceUnavailable,
    Reason::Timeout,
];

impl Reason {
    /// The reason of that word.
    pub fn of_word(word: &str) -> Reason {
        REASONS.into_iter().find(|reason| reason.word() == word).unwrap_or(Reason::Unknown)
    }
}

impl Status {
    /// Of an object of kind `Status`; `None` when it is another.
    pub fn of_object(object: &Object) -> Option<Status> {
        if object.kind.kind != "Status" || !object.kind.group.is_empty() {
            return None;
        }
        let fields = &object.fields;
        let word = fields.text("reason").unwrap_or_default();
        let reason = Reason::of_word(word);
        let failed = fields.text("status") != Some("Success");
        let code = fields.get("code").and_then(Value::as_int).and_then(|code| u16::try_from(code).ok());
        Some(Status {
            reason: failed.then_some(reason),
            own_reason: if reason == Reason::Unknown { word.to_owned() } else { String::new() },
            code: code.unwrap_or(if failed { reason.code() } else { 0 }),
            message: fields.text("message").unwrap_or_default().to_owned(),
            details: fields.get("details").and_then(Value::as_map).map(details),
            continue_token: object.metadata().and_then(|list| list.text("continue")).unwrap_or_default().to_owned(),
        })
    }
}

fn details(map: &Map) -> Details {
    let text = |map: &Map, name: &str| map.text(name).unwrap_or_default().to_owned();
    let causes = map.maps("causes");
    Details {
        name: text(map, "name"),
        group: text(map, "group"),
        kind: text(map, "kind"),
        uid: text(map, "uid"),
        causes: causes
            .map(|cause| Cause {
                reason: text(cause, "reason"),
                message: text(cause, "message"),
                field: text(cause, "field"),
            })
            .collect(),
        retry_after_seconds: map
            .get("retryAfterSeconds")
            .and_then(Value::as_int)
            .and_then(|seconds| u32::try_from(seconds).ok())
            .unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gvk::GroupResource;

    #[test]
    fn what_is_answered_is_read_back() {
        let pods = GroupResource::of("", "pods");
        for status in [
            Status::not_found(&pods, "a"),
            Status::too_large_resource_version(9, 5, 1),
            Status::unauthorized(),
            Status { own_reason: "Frozen".to_owned(), ..Status::unknown("not before Monday") },
            Status::success(Some(Details { name: "a".to_owned(), uid: "u".to_owned(), ..Details::default() })),
        ] {
            assert_eq!(Status::of_object(&status.to_object()), Some(status));
        }
    }
}
