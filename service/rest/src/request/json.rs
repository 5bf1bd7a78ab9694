//! JSON request bodies, in the forms that common HTTP clients send, with errors that name the field.

use axum::body::Body;
use bytes::Bytes;
use holdfast_api::{ErrorCode, Problem, header};
use http::header::ORIGIN;
use serde::de::DeserializeOwned;

use crate::error::ApiError;
use crate::explain::public_prefix;
use crate::request::{Context, FORM, JSON_BYTES_MAX, body, invalid_field, text_header};

/// The UTF-8 byte order mark, which Windows tools write at the start of a file.
const BOM: &[u8] = b"\xEF\xBB\xBF";
/// 2^53. From here on, a float does not identify one integer.
const EXACT_FLOAT_LIMIT: f64 = 9_007_199_254_740_992.0;

/// The most values in a body. A batch at its limits has a third of that.
const JSON_VALUES_MAX: usize = 200_000;
/// The memory that a parsed value takes at most, besides its text.
const PARSED_VALUE_BYTES: usize = 64;
/// The longest text of a parser error, which may repeat a name or a value of the request.
const QUOTED_BYTES_MAX: usize = 4 << 10;

/// Returns the memory that parsing a body of this size can take.
pub(crate) fn parsed_bytes(bytes: usize) -> usize {
    2 * bytes + JSON_VALUES_MAX.min(bytes / 2) * PARSED_VALUE_BYTES
}

/// A JSON body. An empty one is `{}` where every field has a default.
pub(crate) async fn json<T: DeserializeOwned>(context: &Context, raw: Body) -> Result<(T, Bytes), ApiError> {
    json_up_to(context, raw, JSON_BYTES_MAX).await
}

/// A JSON body that may be larger than others. Also returns its normalized text, for forwarding.
pub(crate) async fn json_up_to<T: DeserializeOwned>(
    context: &Context,
    raw: Body,
    bytes_max: usize,
) -> Result<(T, Bytes), ApiError> {
    parse_json(json_text(context, raw, bytes_max).await?)
}

/// Receives a body that is declared as JSON.
pub(crate) async fn json_text(context: &Context, raw: Body, bytes_max: usize) -> Result<Bytes, ApiError> {
    let bytes = body(context, raw, bytes_max).await?;
    let bytes = if bytes.starts_with(BOM) { bytes.slice(BOM.len()..) } else { bytes };
    if !bytes.is_empty() {
        require_json(context, &bytes)?;
    }
    Ok(bytes)
}

/// Parses the text of a body. Also returns its normalized text.
pub(crate) fn parse_json<T: DeserializeOwned>(bytes: Bytes) -> Result<(T, Bytes), ApiError> {
    if let Err(invalid) = std::str::from_utf8(&bytes) {
        let detail = format!("the body must be encoded as UTF-8: {invalid}");
        return Err(ApiError::new(ErrorCode::InvalidJson, detail));
    }
    let bytes = with_plain_integers(bytes).ok_or_else(|| {
        ApiError::new(ErrorCode::TooLarge, format!("the body has more than {JSON_VALUES_MAX} JSON values"))
    })?;
    let text: &[u8] = if bytes.is_empty() { b"{}" } else { &bytes };
    let mut deserializer = serde_json::Deserializer::from_slice(text);
    let value = serde_path_to_error::deserialize(&mut deserializer).map_err(|error| {
        let pointer = json_pointer(error.path());
        invalid_json(error.inner(), pointer)
    })?;
    deserializer.end().map_err(|error| invalid_json(&error, String::new()))?;
    // serde would accept an array as the fields in order.
    if text.iter().find(|byte| !byte.is_ascii_whitespace()) != Some(&b'{') {
        return Err(invalid_field("", "the body must be a JSON object"));
    }
    Ok((value, bytes))
}

/// Rewrites whole numbers such as `30000.0` and `3e4` as integers, which they are in JSON Schema.
///
/// It works on the text, because `serde_json::Value` would hide duplicate fields and the positions of errors. Returns
/// `None` if the text has too many values to be parsed.
fn with_plain_integers(text: Bytes) -> Option<Bytes> {
    let mut rewritten = Vec::new();
    let mut values = 0;
    let mut at = 0;
    let mut copied = 0;
    let mut in_string = false;
    while let Some(byte) = text.get(at) {
        let mut length = 1;
        match byte {
            b'"' => in_string = !in_string,
            b'\\' => length = 2,
            b',' | b'[' | b'{' if !in_string => values += 1,
            b'-' | b'0'..=b'9' if !in_string => {
                values += 1;
                length = text[at..].iter().take_while(|byte| b"0123456789+-.eE".contains(byte)).count();
                if let Some(number) = whole_float(&text[at..at + length]) {
                    rewritten.extend_from_slice(&text[copied..at]);
                    rewritten.extend_from_slice(format!("{number:<length$.0}").as_bytes());
                    copied = at + length;
                }
            }
            _ => {}
        }
        if values > JSON_VALUES_MAX {
            return None;
        }
        at += length;
    }
    if rewritten.is_empty() {
        return Some(text);
    }
    rewritten.extend_from_slice(&text[copied..]);
    Some(rewritten.into())
}

/// Returns the value of a JSON number that is written as a float and is an integer.
fn whole_float(token: &[u8]) -> Option<f64> {
    serde_json::from_slice::<serde_json::Number>(token).ok().filter(serde_json::Number::is_f64)?;
    // serde_json checks the syntax, but does not always round to the nearest float.
    let number: f64 = std::str::from_utf8(token).ok()?.parse().ok()?;
    // The addition turns -0, which serde_json reads as a float, into 0.
    (number.abs() < EXACT_FLOAT_LIMIT && number.fract() == 0.0).then_some(number + 0.0)
}

fn shortened(mut text: String) -> String {
    text.truncate((0..=QUOTED_BYTES_MAX).rfind(|end| text.is_char_boundary(*end)).unwrap_or_default());
    text
}

fn invalid_json(error: &serde_json::Error, pointer: String) -> ApiError {
    match error.classify() {
        serde_json::error::Category::Data => {
            Problem::new(ErrorCode::InvalidField, shortened(error.to_string()))
                .with_pointer(shortened(pointer))
                .into()
        }
        serde_json::error::Category::Syntax
        | serde_json::error::Category::Eof
        | serde_json::error::Category::Io => ApiError::new(ErrorCode::InvalidJson, error.to_string()),
    }
}

/// The JSON pointer (RFC 6901) of a path within a body.
fn json_pointer(path: &serde_path_to_error::Path) -> String {
    use serde_path_to_error::Segment;
    path.iter()
        .map(|segment| match segment {
            Segment::Seq { index } => format!("/{index}"),
            Segment::Map { key } => format!("/{}", key.replace('~', "~0").replace('/', "~1")),
            Segment::Enum { variant } => format!("/{variant}"),
            Segment::Unknown => String::new(),
        })
        .collect()
}

/// Accepts `application/json`, and the media types that HTTP clients send when the caller sets none.
///
/// A web page can send those to any origin without a preflight request, so browsers must declare JSON.
fn require_json(context: &Context, body: &[u8]) -> Result<(), ApiError> {
    let media_type = context.header("content-type")?.unwrap_or("");
    let essence = media_type.split(';').next().unwrap_or("").trim();
    let is_default = ["", "text/plain", FORM].iter().any(|default| essence.eq_ignore_ascii_case(default));
    if essence.eq_ignore_ascii_case("application/json")
        || (essence.eq_ignore_ascii_case("application/schema+json")
            && context.uri.path().ends_with("/schema"))
        || (is_default && !context.headers.contains_key(ORIGIN))
    {
        return Ok(());
    }
    let given = if media_type.is_empty() { "none" } else { essence };
    let detail = format!("Content-Type must be application/json, got {given}");
    let problem = Problem::new(ErrorCode::UnsupportedMediaType, detail);
    Err(match corrected_command(context, body) {
        Some(command) => problem.with_hint(command),
        None => problem,
    }
    .into())
}

/// Returns a `curl` command that sends the same request as JSON, if a shell can express it. All of it is
/// untrusted input, so all of it is quoted.
fn corrected_command(context: &Context, body: &[u8]) -> Option<String> {
    let body =
        std::str::from_utf8(body).ok().filter(|body| body.len() <= JSON_BYTES_MAX && !body.contains('\0'))?;
    let host = context.header("host").ok().flatten().unwrap_or_default();
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | ':' | '-' | '[' | ']');
    let host = if !host.is_empty() && host.chars().all(plain) { host } else { "127.0.0.1:7700" };
    let is_tls = context.headers.get("x-forwarded-proto").is_some_and(|scheme| scheme == "https");
    let scheme = if is_tls { "https" } else { "http" };
    let prefix = public_prefix(&context.headers).unwrap_or_default();
    let mut headers = String::new();
    for name in [header::IDEMPOTENCY_KEY, "If-Match", "If-None-Match", header::GUARD, header::MANAGED_BY] {
        if let Some(value) = text_header(&context.headers, name).ok()? {
            headers.push_str(&format!(" -H {}", quoted(&format!("{name}: {value}"))));
        }
    }
    Some(format!(
        "curl -X {} --json {}{headers} {}",
        quoted(context.method.as_str()),
        quoted(body),
        quoted(&format!("{scheme}://{host}{prefix}{}", context.uri)),
    ))
}

/// Quotes a text as one word for a POSIX shell.
fn quoted(text: &str) -> String {
    let bare = |c: char| c.is_ascii_alphanumeric();
    if !text.is_empty() && text.chars().all(bare) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', "'\\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::with_plain_integers;

    fn rewritten(text: &'static str) -> String {
        String::from_utf8(with_plain_integers(text.into()).unwrap().into()).unwrap()
    }

    #[test]
    fn whole_floats_become_integers() {
        assert_eq!(
            rewritten(r#"{"a":30000.0,"b":[3e4,1.5E1,0.0]}"#),
            r#"{"a":30000  ,"b":[30000,15   ,0  ]}"#
        );
        assert_eq!(rewritten("[-1.0,-0.0]"), "[-1  ,0   ]");
        assert_eq!(rewritten("9007199254740991.0"), "9007199254740991  ");
        assert_eq!(rewritten(r#"["\\",1.0]"#), r#"["\\",1  ]"#);
    }

    #[test]
    fn strings_fractions_and_malformed_numbers_are_unchanged() {
        for text in
            [r#""1.0""#, r#""\" 1.0""#, "1.5", "-1.5", "1.", "01.0", "9007199254740993.0", "7", "\"\\"]
        {
            assert_eq!(rewritten(text), text);
        }
    }
}
