//! Turns the S3 client's errors into short messages.
//!
//! The body of an error response may repeat the signed request with its session token, so only its code and its
//! message are quoted.

use std::error::Error;
use std::iter::successors;

use holdfast_api::terminal::printable;
use holdfast_runtime::error::root_cause;
use holdfast_runtime::exit::{ExitReason, Fatal};
use object_store::client::HttpError;

/// Part of the message if the store does not respond or is failing. The operator looks for it.
pub const STORE_UNREACHABLE: &str = "the object store is unreachable";
/// Part of the message if the store rejects a request, or would for lack of credentials. The operator looks for it.
pub const STORE_REJECTED: &str = "cannot access the bucket";

/// Describes a failed request to the store.
pub(crate) fn store_error(error: &object_store::Error) -> Fatal {
    let (status, cause) = cause(error);
    let exit = match status {
        Some(401 | 403) => ExitReason::Denied,
        Some(404) if cause.contains("NoSuchKey") => {
            return Fatal::new(ExitReason::NotFound, "the object does not exist");
        }
        Some(404) => ExitReason::NotFound,
        Some(429 | 500..) => ExitReason::Unavailable,
        None if chain(error).any(|error| error.is::<HttpError>()) => ExitReason::Unavailable,
        Some(_) | None => ExitReason::Refused,
    };
    let summary = if exit == ExitReason::Unavailable { STORE_UNREACHABLE } else { STORE_REJECTED };
    Fatal::new(exit, format!("{summary}: {cause}"))
}

/// Returns the HTTP status, if there was a response, and the root cause.
pub(crate) fn cause(error: &object_store::Error) -> (Option<u16>, String) {
    let root = root_cause(error).to_string();
    // The client's error type is private, so its text is the only source of the status.
    let response = root.split_once("status code: ").map(|(_, response)| response);
    let status = response.and_then(|response| response.get(..3)?.parse().ok());
    let summary = response.map_or(&*root, |response| response.split(':').next().unwrap_or_default());
    let element = |name: &str| Some(root.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    let parts = [summary.split('<').next(), element("Code"), element("Message")];
    (status, printable(&parts.into_iter().flatten().collect::<Vec<_>>().join(": ")))
}

fn chain(error: &object_store::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    successors(Some(error as &(dyn Error + 'static)), |&error| error.source())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_code_and_the_message_of_a_response_are_quoted() {
        let body = "Server returned non-2xx status code: 400 Bad Request: <?xml?><Error><Code>ExpiredToken</Code>\
                    <Message>It has expired.</Message><Token-0>hunter2</Token-0></Error>";
        let fatal = store_error(&object_store::Error::Generic { store: "S3", source: body.into() });
        assert_eq!(fatal.reason, "cannot access the bucket: 400 Bad Request: ExpiredToken: It has expired.");
    }
}
