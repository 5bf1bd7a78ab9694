//! Tests of editing a prefix as one document.

use holdfast_api::config::ConfigItem;
use holdfast_types::Random;

use crate::document::{Document, DocumentFormat};
use crate::read::read_file;
use crate::{ReadOptions, value};

const SHOP: &str = "db:\n  password: hunter2\n  port: 5432\n  url: jdbc:postgresql://db/shop?ssl=true\ndebug: false\nmode: 0644\n\
    routes:\n  - id: orders\n    methods:\n      - GET\n      - no\n      - \"no\"\n  - []\n";

fn import(name: &str, text: &str) -> Vec<ConfigItem> {
    read_file(text.as_bytes(), Some(name), ReadOptions::default()).unwrap().items
}

fn shop(format: DocumentFormat) -> Document {
    Document::new(&import("a.yaml", SHOP), format, |key| key == "db/password")
}

/// Returns the changes of a replacement as `key=value type`, or the error.
fn edit(document: &Document, from: &str, to: &str) -> Result<Vec<String>, String> {
    assert!(document.text.contains(from), "{}", document.text);
    let edit =
        document.edit(document.text.replace(from, to).as_bytes()).map_err(|error| error.to_string())?;
    let describe = |key: String, new: Option<ConfigItem>| {
        new.map_or(format!("-{key}"), |new| {
            format!("{key}={} {}", String::from_utf8(new.value.unwrap()).unwrap(), new.content_type)
        })
    };
    Ok(edit.changes.into_iter().map(|change| describe(change.key, change.new)).collect())
}

#[test]
fn a_sorted_file_comes_back_as_it_was_written() {
    assert_eq!(shop(DocumentFormat::Yaml).text, SHOP.replace("hunter2", "\"(secret)\""));
}

#[test]
fn the_format_is_the_one_that_the_keys_came_in() {
    for (name, text, format) in [
        ("a.yaml", SHOP, DocumentFormat::Yaml),
        ("a.properties", "db.port=1\ntext/html=page", DocumentFormat::Properties),
        (".env", "DB_PORT=1\nhttp_proxy=none", DocumentFormat::Env),
        ("a.toml", "born = 1979-05-27", DocumentFormat::Toml),
    ] {
        assert_eq!(DocumentFormat::of(&import(name, text)), format);
    }
}

#[test]
fn only_the_changed_key_is_written_and_keeps_its_type_in_every_format() {
    for format in DocumentFormat::ALL.into_iter().filter(|format| *format != DocumentFormat::Env) {
        let document = shop(format);
        assert!(!document.text.contains("hunter2"));
        assert_eq!(edit(&document, "5432", "5433").unwrap(), ["db/port=5433 application/json"], "{format:?}");
    }
    let env = shop(DocumentFormat::Env);
    assert!(env.left_out.contains("db/port"));
    assert_eq!(edit(&env, "false", "true").unwrap(), ["debug=true application/json"]);
}

#[test]
fn a_mistake_names_its_line() {
    let document = shop(DocumentFormat::Yaml);
    for (from, to, error) in [
        ("  port", " port", "line 3: invalid YAML"),
        ("debug", "mode", "line 6: \"mode\" is already set on line 5"),
        ("password", "passphrase", "line 2: \"db/passphrase\" would get the text (secret)"),
        ("  url", "\u{a0}\u{a0}url", "line 4: the line is indented with a special space"),
    ] {
        let found = edit(&document, from, to).unwrap_err();
        assert!(found.starts_with(error), "{found}");
    }
}

#[test]
fn a_secret_can_be_replaced_or_deleted() {
    let document = shop(DocumentFormat::Yaml);
    assert_eq!(
        edit(&document, "\"(secret)\"", "new").unwrap(),
        ["db/password=new text/plain; charset=utf-8"]
    );
    assert_eq!(edit(&document, "  password: \"(secret)\"\n", "").unwrap(), ["-db/password"]);
}

#[test]
fn saving_an_unchanged_document_writes_nothing_however_an_editor_saves_it() {
    const NAMES: [&str; 12] = ["a", "B", "a.b", "0", "no", "x.json", "ü", "a b", "[0]", "%2F", "=", "<<"];
    const VALUES: [&str; 18] = [
        "",
        " ",
        "1",
        "1.10",
        "007",
        "no",
        "null",
        "[1, 2]",
        "[{\"a\":[\"no\"]}]",
        "{}",
        "a\nb\n",
        "a\r\nb",
        "\"'$\\",
        "# x",
        "\u{feff}ö\u{a0}",
        "a: b",
        "(secret)",
        "\0",
    ];
    const TYPES: [&str; 6] = [
        "text/plain",
        "application/json",
        "text/plain; scalar=yaml",
        "application/json; scalar=map",
        "text/html; names=j",
        "text/plain; scalar=toml",
    ];
    let mut random = Random::new(98);
    let mut shown = 0;
    for _ in 0..300 {
        let mut items = std::collections::BTreeMap::new();
        for _ in 0..=random.index(6) {
            let key =
                Vec::from_iter((0..=random.index(3)).map(|_| NAMES[random.index(NAMES.len())])).join("/");
            let value = VALUES[random.index(VALUES.len())].into();
            items.insert(key.clone(), value::new_item(key, value, Some(TYPES[random.index(TYPES.len())])));
        }
        let items = Vec::from_iter(items.into_values());
        for format in DocumentFormat::ALL {
            let document = Document::new(&items, format, |key| key.starts_with('B'));
            shown += items.len() - document.left_out.len();
            let windows = format!("\u{feff}{}", document.text.replace('\n', "\r\n"));
            let wide = Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes));
            for saved in [document.text.as_bytes(), windows.as_bytes(), &wide] {
                let edit = document.edit(saved).unwrap_or_else(|error| panic!("{error}: {document:?}"));
                assert_eq!(edit.changes, [], "{document:?}");
            }
            assert_eq!(document.text_after(&[], |_| false), document.text);
        }
    }
    assert!(shown > 3_000, "only {shown} keys were in the documents");
}

#[test]
fn a_text_without_keys_or_with_a_profile_is_refused_and_a_new_secret_is_masked() {
    let items = ["host", "password"].map(|key| crate::value::new_item(key.to_owned(), "old".into(), None));
    let is_secret = |key: &str| key == "password";
    let document = Document::new(&items, DocumentFormat::Yaml, is_secret);
    let profile = format!("{}---\nspring.profiles: prod\nhost: new\n", document.text);
    for (text, line) in [("", 1), ("# nothing\n", 1), ("{}", 1), (&profile, 4)] {
        assert_eq!(document.edit(text.as_bytes()).unwrap_err().line(), Some(line), "{text}");
    }
    let changes = document.edit(b"host: old\npassword: typed\n").unwrap().changes;
    let after = document.text_after(&changes, is_secret);
    assert!(after != document.text && !after.contains("typed"), "{after}");
}

#[test]
fn a_new_property_joins_its_folder_and_neither_yaml_nor_a_mask_is_saved_as_one() {
    let items =
        ["db/user", "log.level"].map(|key| crate::value::new_item(key.to_owned(), "old".into(), None));
    let document = Document::new(&items, DocumentFormat::Properties, |_| false);
    let edit = document.edit(format!("{}db.host=h\nlog.file=f\n", document.text).as_bytes()).unwrap();
    assert_eq!(Vec::from_iter(edit.changes.iter().map(|change| &*change.key)), ["db/host", "log.file"]);
    for text in ["a=1\ndb:\n", "a: 1\n  b: 2\n", "a=1\n- b\n", "a=1\n{\"b\": 2}\n", "a=1\ndb.user=(secret)\n"]
    {
        assert_eq!(document.edit(text.as_bytes()).unwrap_err().line(), Some(2), "{text}");
    }
}

#[test]
fn an_edit_with_more_than_a_revision_holds_is_refused() {
    let document = shop(DocumentFormat::Yaml);
    let added = String::from_iter((0..10_001).map(|index| format!("k{index}: 1\n")));
    let error = edit(&document, "debug:", &format!("{added}debug:")).unwrap_err();
    assert_eq!(error, "it has more than 10000 new keys, which one revision cannot hold");
    let repeated = format!("a: &a {}\nb: *a\nc: *a\nd: *a\ndebug:", "x".repeat(1 << 20));
    let error = edit(&document, "debug:", &repeated).unwrap_err();
    assert_eq!(error, "it has more than 3145728 bytes of new values, which one revision cannot hold");
    let error = edit(&document, "debug:", &format!("a: [{}0]\ndebug:", "0,".repeat(60_000))).unwrap_err();
    assert!(error.starts_with("it has more than 50") && error.ends_with(" values"), "{error}");
}

#[test]
fn a_document_may_have_more_values_than_an_edit_may_add() {
    let items = import("a.json", &format!("{{\"a\":[{}0],\"b\":1}}", "0,".repeat(60_000)));
    for format in [DocumentFormat::Yaml, DocumentFormat::Json, DocumentFormat::Toml] {
        let document = Document::new(&items, format, |_| false);
        assert_eq!(edit(&document, "1", "2").unwrap(), ["b=2 application/json"], "{format:?}");
    }
}
