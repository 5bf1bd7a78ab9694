//! Tests of all formats, through the entry points that the commands use.

use clap::ValueEnum as _;
use holdfast_types::{Random, limits};

use super::read::read_file;
use super::*;

type Pairs = Vec<(String, Vec<u8>)>;

fn pairs(items: &[ConfigItem]) -> Pairs {
    items.iter().map(|item| (item.key.clone(), item.value.clone().unwrap())).collect()
}

/// Reads a file, or standard input if the name is empty.
fn import(name: &str, bytes: impl AsRef<[u8]>) -> Result<Input, InputError> {
    read_file(bytes.as_ref(), Some(name).filter(|name| !name.is_empty()), ReadOptions::default())
}

/// Returns the items of a file as `key=value`.
fn lines(name: &str, bytes: impl AsRef<[u8]>) -> Vec<String> {
    let items = pairs(&import(name, bytes).unwrap_or_else(|error| panic!("{name}: {error}")).items);
    items.iter().map(|(key, value)| format!("{key}={}", String::from_utf8_lossy(value))).collect()
}

/// Files with the port 007 and a greeting, each with the key of the port.
const SAMPLES: [(&str, &str, &str); 9] = [
    ("a.json", "db/port", "{\n  \"db\": {\"port\": \"007\"}, // why\n  /* ö */ \"motd\": \"Grüße 🔒\",\n}\n"),
    ("a.yaml", "db/port", "db:\n  port: 007 # why\nmotd: Grüße 🔒\n"),
    ("a.toml", "db/port", "motd = \"Grüße 🔒\"\n[db]\nport = '007' # why\n"),
    (".env", "DB_PORT", "export DB_PORT=007 # why\nmotd=\"Grüße 🔒\"\n"),
    ("a.properties", "db.port", "! C:\\users\ndb.port=0\\\n   07\nmotd : Gr\\u00fcße \\ud83d\\udd12\n"),
    (
        "a.yaml",
        "PORT",
        "apiVersion: v1\nkind: ConfigMap\ndata:\n  motd: Grüße 🔒\nbinaryData:\n  PORT: MDA3\n",
    ),
    (
        "a.json",
        "db/port",
        "[\n{\"key\":\"db/\",\"flags\":0,\"value\":null},\n{\"key\":\"db/port\",\"flags\":0,\"value\":\"MDA3\"},\n\
         {\"key\":\"motd\",\"flags\":0,\"value\":\"R3LDvMOfZSDwn5SS\"}\n]",
    ),
    (
        "a.json",
        "db/port",
        r#"{"header":{"cluster_id":1,"revision":3},"kvs":[{"key":"L2RiL3BvcnQ=","value":"MDA3"},{"key":"L21vdGQ=","value":"R3LDvMOfZSDwn5SS"}]}"#,
    ),
    (
        "a.ndjson",
        "db/port",
        "{\"key\":\"motd\",\"value\":\"Grüße 🔒\"}\n{\"key\":\"db/port\",\"value\":\"007\"}\n",
    ),
];

#[test]
fn every_format_is_read_in_every_encoding() {
    for (name, port, text) in SAMPLES {
        for (start, end) in [("", "\n"), ("\u{feff}", "\r\n"), ("\u{feff}# größe\n\n", "\r\n")] {
            let saved = format!("{start}{text}").replace('\n', end);
            let marked = format!("\u{feff}{}", saved.trim_start_matches('\u{feff}'));
            let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
            let piped = ["a.json", "a.yaml"].contains(&name).then_some("");
            for name in std::iter::once(name).chain(piped) {
                for bytes in [saved.as_bytes(), &little, &big] {
                    assert_eq!(
                        lines(name, bytes),
                        [&format!("{port}=007"), "motd=Grüße 🔒"],
                        "{name}: {saved}"
                    );
                }
            }
        }
    }
}

#[test]
fn only_properties_may_be_latin_1() {
    assert_eq!(lines("a.properties", b"name=M\xfcller \x80"), ["name=Müller \u{80}"]);
    for (name, bytes) in [
        ("a.yaml", &b"motd: |\n  # Gr\xfc\xdfe\n"[..]),
        ("a.toml", b"motd = \"\"\"\n# Gr\xfc\xdfe\"\"\"\n"),
        ("a.env", b"motd='a\n# Gr\xfc\xdfe'\n"),
        ("a.ini", b"[a]\n# Gr\xfc\xdfe\n"),
        ("a.json", b"{}\n# Gr\xfc\xdfe\n"),
        ("a.ndjson", b"\n# Gr\xfc\xdfe\n"),
        ("a.properties", b"\xef\xbb\xbfa=1\nb=Gr\xfc\xdfe\n"),
        ("a.properties", b"a=\xfc\nb=\0\n"),
    ] {
        let message = import(name, bytes).unwrap_err().to_string();
        assert!(message.starts_with("line 2 is not UTF-8 text; save the file as UTF-8"), "{name}: {message}");
    }
}

#[test]
fn the_flag_decides_the_format_then_a_header_then_the_name() {
    let export = "# a\n{\"format\":\"holdfast-config\",\"version\":1,\"namespace\":\"a\",\"revision\":1,\"prefix\":\"\",\"items\":1}\n\
                  {\"key\":\"a\",\"value\":\"1\"}\n";
    for name in ["", "backup", "a.json", "a.yaml"] {
        assert_eq!(lines(name, export), ["a=1"], "{name}");
    }
    // Each of these is also valid in another format, and means something else there.
    assert_eq!(lines("php.INI", "[s]\na.b = \"C:\\temp\"\n"), ["s/a.b=\"C:\\temp\""]);
    assert_eq!(lines("a.ini", "a=1\n;b=2\n"), ["a=1"]);
    assert_eq!(lines("a.json", "{\"key\":\"a\",\"value\":\"1\"}"), ["key=a", "value=1"]);
    let as_env = ReadOptions { format: Some(InputFormat::Env), ..ReadOptions::default() };
    assert_eq!(
        pairs(&read_file(&b"a='1'"[..], Some("a.ini"), as_env).unwrap().items),
        [("a".into(), b"1".into())]
    );

    for (name, text) in [
        ("my.cnf", "[a]\nb=1\n"),
        ("config", "a: 1\n"),
        ("", "A=1\nB=2\n"),
        ("", "[a]\nb = 1\n"),
        ("", "a = 1\n"),
        ("", "# a\nexport OPTS={\"a\": 1}\n"),
        ("", "a = \"x: y\"\n"),
        ("", "{\"key\":\"a\",\"value\":\"1\"}\n"),
        ("", "{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\",\"value\":\"2\"}\n"),
    ] {
        let message = import(name, text).unwrap_err().to_string();
        assert!(message.contains("with --format"), "{name} {text:?}: {message}");
    }
    assert_eq!(lines("", "// a\n{\"a\": 1,}"), ["a=1"]);
    assert_eq!(lines("", "url: /?a=1\n"), ["url=/?a=1"]);
    assert_eq!(lines("", "'a=b': c\n").len(), 1);
}

#[test]
fn an_input_with_too_many_values_is_refused_in_every_format() {
    let many = |part: &str| part.repeat(200_001);
    let long = "n".repeat(1_000);
    let numbered = |line: fn(usize) -> String| String::from_iter((0..60_000).map(line));
    for (name, text, kind) in [
        ("a.json", format!("{{\"a\":[{}0]}}", many("0,")), "values"),
        ("a.yaml", format!("a:\n{}", many("- 0\n")), "values"),
        ("a.toml", format!("a = [{}0]", many("0,")), "lines and values"),
        ("a.toml", format!("{}a = 0", many("a.")), "lines and values"),
        ("a.toml", format!("a = [{}", many("}}}}}}}}}")), "lines and values"),
        ("a.env", many("A=1\n"), "lines"),
        ("a.ini", many("a=1\n"), "lines"),
        ("a.properties", many("\n"), "lines"),
        (
            "a.ini",
            format!("[{long}]\n{}", numbered(|at| format!("{at}=\n"))),
            "keys, or fewer that are very long",
        ),
    ] {
        assert_eq!(
            import(name, text).unwrap_err().to_string(),
            format!("it has more than 200000 {kind}"),
            "{name}"
        );
    }
    let raised = ReadOptions { bytes_max: Some(9 << 20), ..ReadOptions::default() };
    assert!(read_file(many("\n").as_bytes(), Some("a.env"), raised).is_ok());
}

#[test]
fn endless_input_is_refused_in_every_format() {
    for format in InputFormat::value_variants() {
        let options = ReadOptions { format: Some(*format), ..ReadOptions::default() };
        let message = read_file(std::io::repeat(b'\n'), None, options).unwrap_err().to_string();
        let expected = if *format == InputFormat::Ndjson {
            "it has more than 2000000 lines"
        } else {
            "file is larger than 8388608 bytes"
        };
        assert_eq!(message, expected, "{format:?}");
    }
}

#[test]
fn scalars_keep_their_text_and_lists_become_json() {
    let yaml =
        "a: 1.10\nb: no\nc:\nd: ~\ne: {}\nf: [007, 1.10, '2', ~, {x: true}]\ng: |\n  x\nh: &n\ni: &t ~\n";
    let list = r#"f=["007",1.10,"2",null,{"x":true}]"#;
    assert_eq!(lines("a.yml", yaml), ["a=1.10", "b=no", "c=", "d=~", "e={}", list, "g=x\n", "h=", "i=~"]);
    let json = r##"{"a": 1.10, "b": 1e400, "c": null, "d": [ 1.0, ], "e": "// \" #", "f": []}"##;
    assert_eq!(lines("a.json", json), ["a=1.10", "b=1e400", "c=null", "d=[1.0]", "e=// \" #", "f=[]"]);
    let toml = "a = 1_000\nb = 0xff\nc = 1979-05-27 07:32:00Z\n[[d]]\nz = 1.10\ny = 'x'\n";
    assert_eq!(
        lines("a.toml", toml),
        ["a=1_000", "b=0xff", "c=1979-05-27 07:32:00Z", r#"d=[{"z":1.10,"y":"x"}]"#]
    );
    assert_eq!(lines("a.ndjson", "{\"key\":\"a\",\"value\":1.10}"), ["a=1.10"]);
}

#[test]
fn yaml_has_merge_keys_and_several_documents() {
    let yaml = "---\n---\na: &a {x: 1, y: 1}\nb: &b {x: 2, z: 2}\nc:\n  y: 3\n  <<: [*a, *b]\n---\nd: !!binary aGk=\n";
    assert_eq!(lines("a.yaml", yaml)[4..], ["c/x=1", "c/y=3", "c/z=2", "d=hi"]);
    let list = "apiVersion: v1\nkind: List\nitems:\n- {apiVersion: v1, kind: Secret, data: {a: eA==}}\n\
                - {apiVersion: v1, kind: ConfigMap, data: {b: '1'}}\n- {apiVersion: v1, kind: ConfigMap}\n";
    assert_eq!(lines("", list), ["b=1"]);
    let plain = ReadOptions { format: Some(InputFormat::Yaml), ..ReadOptions::default() };
    assert_eq!(read_file(list.as_bytes(), None, plain).unwrap().items.len(), 3);
}

#[test]
fn env_values_are_unquoted_but_never_expanded() {
    let env = "A=old\nexport B=\nC = $PATH ${HOME} # x\nD='a\\n\n# b' # x\nE=\"\\\"\\n\\d$PATH\"\nF=a#b=c\nA=#fff\nG= # x\n";
    let expected = ["A=#fff", "B=", "C=$PATH ${HOME}", "D=a\\n\n# b", "E=\"\n\\d$PATH", "F=a#b=c", "G="];
    assert_eq!(lines(".env.local", env), expected);
    assert_eq!(import(".env", env).unwrap().notices[2..], ["line 8: \"A\" replaces the value on line 1"]);
}

#[test]
fn a_property_keeps_its_quotes_with_a_notice() {
    let text = "a=\"x\"\nb=\"\nc=it's\n";
    assert_eq!(lines("a.properties", text), ["a=\"x\"", "b=\"", "c=it's"]);
    assert_eq!(import("a.properties", text).unwrap().notices, ["line 1: the quotes stay part of the value"]);
}

#[test]
fn any_key_keeps_the_keys_of_every_format_unchanged() {
    let dump = r#"{"header":{"cluster_id":1,"revision":3},"kvs":[{"key":"L2E="},{"key":"YQ=="},{"key":"YS8="},{"key":"Yv8="}]}"#;
    for (name, text, keys) in [
        ("a.json", dump, &["/a", "a", "a/", "b\u{1a}ff"][..]),
        ("a.yaml", "/api:\n  port: 1\n", &["/api/port"]),
        ("a.properties", "a//b=1\n", &["a//b"]),
    ] {
        let options = ReadOptions { any_key: true, ..ReadOptions::default() };
        let items = read_file(text.as_bytes(), Some(name), options).unwrap().items;
        assert_eq!(items.iter().map(|item| &item.key).collect::<Vec<_>>(), keys);
        assert!(import(name, text).ok().is_none_or(|input| input.items[0].key == "%2Fapi/port"), "{text}");
    }
}

#[test]
fn an_error_names_the_line_and_the_cause() {
    let doubling = (1..40)
        .fold("a0: &a0 x\n".to_owned(), |text, n| text + &format!("a{n}: &a{n} [*a{m}, *a{m}]\n", m = n - 1));
    let chain =
        (1..99).fold("a0: &a0 x\n".to_owned(), |text, n| text + &format!("a{n}: &a{n} [*a{}]\n", n - 1));
    let deep = format!("{{\"a\":\n{}{}}}", "[".repeat(9_999), "]".repeat(9_999));
    let large = format!("A=1\nB={}", "x".repeat(limits::BATCH_BYTES_MAX + 1));
    for (name, text, expected) in [
        ("a.json", "{\n\"a\": 1\n\"b\": 2}", "line 3: invalid JSON: expected `,` or `}`"),
        ("a.json", "{\"a\": 1,\n\"a\": 2}", "line 2: \"a\" is already set on line 1"),
        ("a.json", "\n[1]", "line 2: the top level must be a map"),
        ("a.json", "{} /* open", "line 1: invalid JSON: trailing characters"),
        ("a.json", &deep, "line 2: the nesting is deeper than 64 levels"),
        ("a.json", "[\n{\"key\":\"a\",\"flags\":0,\"value\":\"?\"}]", "line 2: invalid base64"),
        (
            "a.json",
            r#"{"header":{"cluster_id":1,"revision":1},"more":true}"#,
            "line 1: the dump is incomplete",
        ),
        ("a.yaml", "a: 1\n b: 2", "line 2: invalid YAML"),
        ("a.yaml", "a: 1\n---\na: 2", "line 3: key \"a\": it is already set on line 1"),
        ("a.yaml", "a: !include b", "line 1: the tag !include is not supported"),
        ("a.yaml", "a: &a [*a]", "line 1: an alias refers to a node that contains it"),
        ("a.yaml", "[a]: 1", "line 1: a map key must be a scalar"),
        ("a.yaml", &doubling, "it has more than 200000 values once its aliases are expanded"),
        ("a.yaml", &chain, "line 65: the nesting is deeper than 64 levels"),
        ("a.toml", "a = 1\na = 2", "line 2: invalid TOML: duplicate key"),
        (".env", "A=1\nB", "line 2: expected NAME=VALUE"),
        (".env", "A=1\nB=\"x\nC=1", "line 2: the quote \" is not closed"),
        (".env", "A='x' y", "line 1: text follows the closing quote"),
        (".env", &large, "line 2: key \"B\": the value is larger than 3145728 bytes"),
        (
            "a.properties",
            &format!("{large}{large}").replace("A=1\n", ""),
            "line 1: the value is larger than 3145728 bytes",
        ),
        ("a.properties", "a=1\nb=C:\\users", "line 2: invalid \\uXXXX escape"),
    ] {
        let message = import(name, text).unwrap_err().to_string();
        assert!(message.starts_with(expected), "{expected}: {message}");
    }
    let small = ReadOptions { bytes_max: Some(9), ..ReadOptions::default() };
    assert!(matches!(
        read_file(std::io::repeat(b' '), None, small),
        Err(InputError::Text(TextError::TooLarge(9)))
    ));
}

#[test]
fn a_directory_is_read_through_its_own_links_only() {
    use std::os::unix::fs::symlink;
    let scratch = tempfile::tempdir().unwrap();
    let volume = scratch.path();
    let files = scratch.path().join("..2026");
    std::fs::create_dir_all(files.join("sub/.git")).unwrap();
    for name in [".env", "sub/a", "sub/.git/HEAD"] {
        std::fs::write(files.join(name), b"\xff\r\n").unwrap();
    }
    symlink("sub/a", files.join("link")).unwrap();
    symlink("..2026", volume.join("..data")).unwrap();
    symlink("..data/sub", volume.join("sub")).unwrap();
    let expected = [".env", "link", "sub/a"].map(|key| (key.to_owned(), b"\xff\r\n".to_vec()));
    assert_eq!(pairs(&read(volume, std::io::empty(), ReadOptions::default()).unwrap().items), expected);
    for (target, cause) in [("..", "forms a loop"), ("../..", "leads out of"), ("gone", "No such file")] {
        symlink(target, files.join("sub/bad")).unwrap();
        let message = read(&files, std::io::empty(), ReadOptions::default()).unwrap_err().to_string();
        assert!(message.starts_with("./sub/bad: ") && message.contains(cause), "{message}");
        std::fs::remove_file(files.join("sub/bad")).unwrap();
    }
}

fn random_items(random: &mut Random) -> Vec<ConfigItem> {
    const NAMES: [&str; 12] =
        ["a", "b", "no", "A_1", "x.json", "null", "007", "<<", "~", "a: #b", "ö\u{2028}", "..a"];
    const PARTS: [&str; 32] = [
        "a",
        "no",
        "1.10",
        "007",
        "true",
        "null",
        "~",
        "[1,\"\\n\"]",
        "[{\"<<\":{\"a\":1}}]",
        "{}",
        " ",
        "\t",
        "\n",
        "\n",
        "\r",
        "'",
        "\"",
        "\\",
        "$A",
        "`",
        "#",
        ": ",
        "- ",
        "---",
        "|",
        "ö",
        "🔒",
        "\u{85}",
        "\u{a0}",
        "\u{feff}",
        "\u{1b}",
        "\0",
    ];
    let (names, depth) = if random.percent(50) { (&NAMES[..6], 1) } else { (&NAMES[..], 3) };
    let mut items = BTreeMap::new();
    for _ in 0..random.below(6) {
        let segments = if random.percent(2) { 80 } else { 1 + random.below(depth) };
        let key = (0..segments).map(|_| *random.pick(names).unwrap()).collect::<Vec<_>>().join("/");
        let key = if random.percent(2) { "k".repeat(limits::KEY_BYTES_MAX) } else { key };
        let parts = if random.percent(40) { 1 } else { random.below(7) };
        let mut value: Vec<u8> = (0..parts).flat_map(|_| random.pick(&PARTS).unwrap().bytes()).collect();
        value.extend(random.percent(5).then_some(0xff));
        items.insert(key.clone(), value::new_item(key, value, random.percent(50).then_some(tree::JSON)));
    }
    items.into_values().collect()
}

/// A document has a JSON number, boolean, null or list as such, and so without the white space around it.
fn trim_literal(item: &mut ConfigItem) {
    let value = item.value.clone().unwrap();
    let is_literal = serde_json::from_slice::<serde_json::Value>(&value)
        .is_ok_and(|it| !it.is_object() && !it.is_string());
    if is_literal
        && item.content_type == tree::JSON
        && value::media_type([item.key.as_str()], &[]) != tree::JSON
    {
        item.value = Some(value.trim_ascii().to_vec());
    }
}

#[test]
fn an_import_of_an_export_gives_equal_keys_unless_the_export_is_refused() {
    const CASES: u64 = 600;
    let mut held = [0; 5];
    for seed in 0..CASES {
        let items = random_items(&mut Random::new(seed));
        let texts = [
            ("a.json", write::json(&items)),
            ("a.yaml", write::yaml(&items)),
            ("a.env", write::env(&items, &[EnvReader::value_variants()[usize::try_from(seed % 4).unwrap()]])),
            ("map.yaml", write::config_map(&items, "a")),
        ];
        for (count, (name, text)) in held.iter_mut().zip(texts) {
            let Ok(text) = text else { continue };
            let input = import(name, &text).unwrap_or_else(|error| panic!("seed {seed}: {error}\n{text}"));
            let mut expected = items.clone();
            if ["a.json", "a.yaml"].contains(&name) {
                expected.iter_mut().for_each(trim_literal);
            }
            assert_eq!(pairs(&input.items), pairs(&expected), "seed {seed}: {text}");
            *count += 1;
        }
        let scratch = tempfile::tempdir().unwrap();
        if seed < 40
            && directory::export(scratch.path(), &pairs(&items).into_iter().collect(), |_| None).is_ok()
        {
            assert_eq!(
                pairs(&read(scratch.path(), std::io::empty(), ReadOptions::default()).unwrap().items),
                pairs(&items)
            );
            held[4] += 1;
        }
    }
    assert!(held[1] == CASES && held[..4].iter().all(|count| *count > CASES / 4) && held[4] > 20, "{held:?}");
}

#[test]
fn an_export_keeps_types_and_quotes_what_older_yaml_would_misread() {
    let items =
        import("a.yaml", "a: {'n': 1.10, s: '1.10'}\nb: 'no'\nc: [1]\nd: \"x\\ny\\n\"\n").unwrap().items;
    assert_eq!(
        write::yaml(&items).unwrap(),
        "a:\n  \"n\": 1.10\n  s: \"1.10\"\nb: \"no\"\nc: [1]\nd: |\n  x\n  y\n"
    );
    assert_eq!(
        write::json(&items[..2]).unwrap(),
        "{\n  \"a\": {\n    \"n\": 1.10,\n    \"s\": \"1.10\"\n  }\n}\n"
    );
    assert_eq!(write::env(&items, &[EnvReader::Node]).unwrap_err(), "\"a/n\" is not a variable name");
}

#[test]
fn an_env_export_is_quoted_for_all_its_readers_or_refused() {
    use EnvReader::{Compose, Node, PythonDotenv, Sh};
    let export = |name: &str, value: &str, readers: &[EnvReader]| {
        write::env(&[value::new_item(name.to_owned(), value.into(), None)], readers)
    };
    let all = EnvReader::value_variants();
    for (value, quoted) in [
        ("", ""),
        ("a.b/ö", "a.b/ö"),
        ("$A `b` \"c\" \\n #\nB=1", "'$A `b` \"c\" \\n #\nB=1'"),
        ("it's #\nB=1", "\"it's #\nB=1\""),
    ] {
        assert_eq!(export("A", value, all), Ok(format!("A={quoted}\n")));
    }
    for (name, value, able) in [
        ("A", "it's \"fine\nADMIN=true\n#", &[Sh, PythonDotenv, Compose][..]),
        ("A", "it's $5", &[Sh, Compose]),
        ("A", "it's `id`", &[Sh]),
        ("A", "${HOME}", &[Sh, Node, Compose]),
        ("A", "C:\\", &[Sh, Node]),
        ("A", "a\r\nb", &[PythonDotenv, Compose]),
        ("a.b", "1", &[Node, PythonDotenv, Compose]),
        ("ö", "1", &[Node, PythonDotenv]),
    ] {
        let error = export(name, value, all).unwrap_err();
        assert!(error.contains(&format!("{name:?}")) && error.contains("--env-reader"), "{error}");
        for reader in all {
            assert_eq!(
                export(name, value, &[*reader]).is_ok(),
                able.contains(reader),
                "{value:?} {reader:?}"
            );
        }
    }
}

#[test]
fn by_default_an_env_export_refuses_what_any_reader_would_misread_but_a_document_holds_it() {
    for (name, value, able) in [
        ("log-level", "info", "node, python-dotenv, compose"),
        ("db.host", "a b", "node, python-dotenv, compose"),
        ("A", r#"{"msg":"don't"}"#, "sh, python-dotenv, compose"),
        ("A", "${HOME}", "sh, node, compose"),
        ("A", "it's \"\nB=1", "sh, python-dotenv, compose"),
        ("A", "C:\\", "sh, node"),
    ] {
        let items = [value::new_item(name.to_owned(), value.into(), None)];
        let error = write::env(&items, &[]).unwrap_err();
        assert!(error.ends_with(&format!("--env-reader: {able}")), "{error}");
        assert_eq!(
            pairs(&import(".env", write::env_document(&items).unwrap()).unwrap().items),
            pairs(&items)
        );
    }
    assert!(super::env::own_assignment("A B", "1").is_err());
}

#[test]
fn profiles_become_layers_or_are_skipped_with_a_notice() {
    let yaml = "server: {port: 1}\n---\nspring.config.activate.on-profile: a | b\nserver.port: 2\n---\nspring: {profiles: '!b'}\nx: 3\n";
    let properties = "server/port=1\n#---\nspring.config.activate.on-profile=a,b\nserver.port=2\n#---\nspring.profiles=!(b)\nx=3\n";
    for (name, text) in [("a.yml", yaml), ("a.properties", properties)] {
        let read = |profiles: &[&str]| {
            let profiles: Vec<_> = profiles.iter().map(|text| Profile::parse(text).unwrap()).collect();
            let input = read_file(
                text.as_bytes(),
                Some(name),
                ReadOptions { profiles: &profiles, ..ReadOptions::default() },
            )
            .ok()?;
            assert_eq!(input.notices.len(), 2);
            Some(
                pairs(&input.items)
                    .iter()
                    .map(|(key, value)| format!("{key}={} ", value.escape_ascii()))
                    .collect::<String>(),
            )
        };
        assert_eq!(read(&[]).unwrap(), "server/port=1 x=3 ");
        assert_eq!(read(&["b"]).unwrap(), "server/port=2 ");
        assert_eq!(read(&["a=A", "b=B"]).unwrap(), "A/server/port=2 A/x=3 B/server/port=2 server/port=1 ");
        assert_eq!(read(&["c"]), None);
    }
}

#[test]
fn ini_has_sections_and_properties_have_the_names_of_spring() {
    assert_eq!(
        lines("my.ini", "; a\n[db] ; b\nurl = x://y\n  z\n\nquick\n[b c]\n\tk: v\n\tl=w\n"),
        ["b c/k=v", "b c/l=w", "db/quick=", "db/url=x://y\nz"]
    );
    let items = import("a.yaml", "a: {'[/**]': [' ö🔒', {b: 0x10}], 'c =': ~, d: {}}").unwrap().items;
    assert_eq!(
        lines("a.properties", write::properties(&items).unwrap()),
        ["a.c ==", "a[/**][0]= ö🔒", "a[/**][1].b=16"]
    );
}
