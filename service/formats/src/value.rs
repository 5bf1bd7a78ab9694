//! The media types of values.

use std::path::Path;

use holdfast_api::config::ConfigItem;

/// Media types by the extension of a file or a key.
const MEDIA_TYPES: [(&str, &str); 10] = [
    ("json", "application/json"),
    ("yaml", "application/yaml"),
    ("yml", "application/yaml"),
    ("toml", "application/toml"),
    ("xml", "application/xml"),
    ("html", "text/html"),
    ("csv", "text/csv"),
    ("md", "text/markdown"),
    ("png", "image/png"),
    ("pem", "application/x-pem-file"),
];

/// Returns the extension of a name's last segment.
pub fn extension(name: &str) -> Option<&str> {
    Path::new(name).extension().and_then(|extension| extension.to_str())
}

/// Infers a media type from the extension of the file or key, and falls back to plain text or binary.
pub fn media_type<'a>(names: impl IntoIterator<Item = &'a str>, value: &[u8]) -> &'static str {
    let known = |extension: &str| MEDIA_TYPES.iter().find(|(known, _)| extension.eq_ignore_ascii_case(known));
    let by_name = names.into_iter().find_map(|name| extension(name).and_then(known));
    match by_name {
        Some((_, media_type)) => media_type,
        None if std::str::from_utf8(value).is_ok() => "text/plain; charset=utf-8",
        None => "application/octet-stream",
    }
}

/// Creates an item that is not stored yet. The media type is inferred unless it is given.
pub fn new_item(key: String, value: Vec<u8>, media: Option<&str>) -> ConfigItem {
    let content_type = media.unwrap_or_else(|| media_type([key.as_str()], &value)).to_owned();
    let create_revision = 0;
    let mod_revision = 0;
    let version = 0;
    let session = None;
    let managed_by = None;
    ConfigItem {
        key,
        value: Some(value),
        content_type,
        create_revision,
        mod_revision,
        version,
        session,
        managed_by,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_media_type_follows_the_file_before_the_key_and_the_bytes_last() {
        assert_eq!(media_type(["a/settings.JSON"], b"x"), "application/json");
        assert_eq!(media_type(["new.yml", "app/settings.json"], b"x"), "application/yaml");
        assert_eq!(media_type(["new", "app/settings.json"], b"x"), "application/json");
        assert_eq!(media_type(["app.json/color"], b"blue"), "text/plain; charset=utf-8");
        assert_eq!(media_type(["app/.json"], b"blue"), "text/plain; charset=utf-8");
        assert_eq!(media_type(["app/key"], &[0xff]), "application/octet-stream");
    }
}
