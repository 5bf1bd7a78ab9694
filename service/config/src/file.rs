//! The configuration file: YAML whose keys are the flags of `holdfast serve`.
//!
//! The file is turned into flags, so that both accept the same values. Each value is bounded as it is read, because YAML
//! aliases can expand a small file without limit.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::fs::File;
use std::path::Path;

use clap::{Arg, Args, Command, FromArgMatches};
use holdfast_api::text;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use crate::{ConfigError, ServeArgs};

/// The largest file.
const FILE_BYTES_MAX: u64 = 64 << 10;
/// Keys that group the flags with this prefix.
const SECTIONS: [&str; 2] = ["raft", "found"];

/// Reads the settings of a file; without one, all are unset.
///
/// # Errors
/// [`ConfigError::File`] with the key or line that is wrong.
pub(crate) fn read(path: Option<&Path>) -> Result<ServeArgs, ConfigError> {
    let failed =
        |error: String| ConfigError::File { path: path.map(Path::to_owned).unwrap_or_default(), error };
    let read = |path| text::read(File::open(path)?, FILE_BYTES_MAX);
    let yaml = path.map(read).transpose().map_err(|error| failed(error.to_string()))?;
    let folder = path.and_then(Path::parent).unwrap_or(Path::new(""));
    parse(&yaml.unwrap_or_default(), folder).map_err(failed)
}

fn parse(yaml: &str, folder: &Path) -> Result<ServeArgs, String> {
    let command =
        ServeArgs::augment_args(Command::new("")).no_binary_name(true).mut_args(|arg| arg.env(None));
    let mut values = BTreeMap::new();
    let settings = SettingsVisitor { command: &command, prefix: String::new(), values: &mut values };
    settings.deserialize(serde_yaml::Deserializer::from_str(yaml)).map_err(|error| explain(&error, yaml))?;
    let flags = values.into_iter().filter_map(|(flag, value)| {
        // A folder with this file and the secrets that it names can then be copied to any place.
        let base = if flag.ends_with("-file") { folder } else { Path::new("") };
        let mut argument = OsString::from(format!("--{flag}="));
        argument.push(base.join(value?));
        Some(argument)
    });
    command.try_get_matches_from(flags).and_then(|matches| ServeArgs::from_arg_matches(&matches)).map_err(
        |error| {
            // The first paragraph has the cause and the choices; the rest is about the command line.
            let text = error.render().to_string();
            let cause = text.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default();
            cause.replace("\n  ", " ")
        },
    )
}

/// Adds the likely cause to an error if the file has white space that looks like spaces.
fn explain(error: &serde_yaml::Error, yaml: &str) -> String {
    let looks_fine = |line: &str| line.trim_start_matches(' ').starts_with('\t') || line.contains('\u{a0}');
    match yaml.lines().position(|line| !text::is_ignored(line) && looks_fine(line)) {
        Some(at) => format!("{error}; line {} has a tab or a no-break space where YAML needs spaces", at + 1),
        None => error.to_string(),
    }
}

/// Collects a YAML mapping as values by flag.
struct SettingsVisitor<'a> {
    command: &'a Command,
    /// The start of the flags in this mapping.
    prefix: String,
    values: &'a mut BTreeMap<String, Option<String>>,
}

impl<'de> DeserializeSeed<'de> for SettingsVisitor<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for SettingsVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("lines of the form `key: value`")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_none<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let Self { command, prefix, values } = self;
        while let Some((flag, arg)) = map.next_key_seed(KeyVisitor { command, prefix: &prefix })? {
            let Some(arg) = arg else {
                map.next_value_seed(SettingsVisitor { command, prefix: flag + "-", values })?;
                continue;
            };
            let value = if arg.get_value_delimiter().is_some() {
                map.next_value_seed(ListVisitor)?
            } else {
                map.next_value::<Option<String>>()?.map(|value| as_argument(arg, value))
            };
            if values.insert(flag.clone(), value).is_some() {
                return Err(Error::custom(format!("{flag} is set twice")));
            }
        }
        Ok(())
    }
}

/// Reads a key as the name of a flag, and finds that flag. A section has none.
struct KeyVisitor<'a, 'p> {
    command: &'a Command,
    prefix: &'p str,
}

impl<'de, 'a> DeserializeSeed<'de> for KeyVisitor<'a, '_> {
    type Value = (String, Option<&'a Arg>);

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl<'a> Visitor<'_> for KeyVisitor<'a, '_> {
    type Value = (String, Option<&'a Arg>);

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a flag")
    }

    fn visit_str<E: Error>(self, key: &str) -> Result<Self::Value, E> {
        let Self { command, prefix } = self;
        let flag = format!("{prefix}{}", key.trim_start_matches("--").replace(['_', '.'], "-"));
        let flags = || command.get_arguments().filter(|arg| arg.get_id() != "config");
        let arg = flags().find(|arg| arg.get_long() == Some(&flag));
        if arg.is_some() || SECTIONS.contains(&flag.as_str()) {
            return Ok((flag, arg));
        }
        let known: Vec<_> = flags().filter_map(|arg| arg.get_long()?.strip_prefix(prefix)).collect();
        Err(Error::custom(format!("unknown key {key:?}, expected one of {}", known.join(", "))))
    }
}

/// Writes a whole number in decimal, however YAML spells it: templates render 1048576 as `1.048576e+06`.
fn as_argument(arg: &Arg, value: String) -> String {
    let parsed = arg.get_value_parser().type_id();
    let is_number = parsed == TypeId::of::<u64>() || parsed == TypeId::of::<usize>();
    match serde_yaml::from_str::<serde_yaml::Number>(&value) {
        Ok(number) if is_number && number.is_f64() => {
            number.as_f64().map_or(value, |float| float.to_string())
        }
        Ok(number) if is_number => number.to_string(),
        Ok(_) | Err(_) => value,
    }
}

/// Reads a YAML sequence, or text with commas, as the value of a flag that takes a list.
struct ListVisitor;

impl<'de> DeserializeSeed<'de> for ListVisitor {
    type Value = Option<String>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ListVisitor {
    type Value = Option<String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list, or values separated by commas")
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        let items: Vec<&str> = text.split(',').map(str::trim).filter(|item| !item.is_empty()).collect();
        Ok((!items.is_empty()).then(|| items.join(",")))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let mut text = String::new();
        while let Some(item) = items.next_element::<String>()? {
            text += &(item + ",");
            if text.len() as u64 > FILE_BYTES_MAX {
                return Err(Error::custom(format!("the list expands to more than {FILE_BYTES_MAX} bytes")));
            }
        }
        self.visit_str(&text)
    }
}

#[cfg(test)]
mod tests {
    use super::{ServeArgs, read};

    fn parse(yaml: &str) -> Result<ServeArgs, String> {
        super::parse(yaml, "".as_ref())
    }

    fn settings(yaml: &str) -> String {
        format!("{:?}", parse(yaml).unwrap_or_else(|error| panic!("{yaml}: {error}")))
    }

    #[test]
    fn a_setting_may_be_written_as_its_flag_or_nested() {
        let nested = "raft:\n  heartbeat-ms: 200\n";
        assert_eq!(parse(nested).unwrap().raft.heartbeat_ms, Some(200));
        for key in ["raft-heartbeat-ms", "--raft-heartbeat-ms", "raft.heartbeat-ms", "raft_heartbeat_ms"] {
            for value in ["200", "'200'", "200.0", "2e+02", "0xc8"] {
                assert_eq!(settings(&format!("---\n{key}: {value} # slow disks\n")), settings(nested));
            }
        }
        assert_eq!(parse("gossip-seeds: a:1, b:2").unwrap().gossip_seeds.unwrap(), ["a:1", "b:2"]);
        assert_eq!(settings("gossip-seeds: [a:1, b:2]"), settings("gossip-seeds: a:1,b:2"));
        assert_eq!(parse("name: 0x10").unwrap().name.as_deref(), Some("0x10"));
        for unset in ["# nothing\n", "---\n", "name:\nraft:\ngossip-seeds: []\n"] {
            assert_eq!(settings(unset), settings(""));
        }
    }

    #[test]
    fn an_error_names_the_key_and_the_choices() {
        let aliases =
            format!("name: &a {}\ngossip-seeds: [{}]", "x".repeat(30_000), ["*a"; 10_000].join(","));
        for (yaml, cause) in [
            ("nmae: x", "unknown key \"nmae\", expected one of name, data-dir, "),
            ("raft: {beat: 1}", "unknown key \"beat\", expected one of heartbeat-ms, "),
            ("config: other.yaml", "unknown key \"config\""),
            ("raft-heartbeat-ms: 1\nraft: {heartbeat-ms: 2}", "heartbeat-ms is set twice"),
            ("log-format: xml", "[possible values: text, json]"),
            ("streams-max: 1.5", "invalid value '1.5' for '--streams-max"),
            ("raft:\n\theartbeat-ms: 1", "line 2 has a tab"),
            ("name=x", "expected lines of the form `key: value`"),
            (&aliases, "gossip-seeds: the list expands to more than 65536 bytes"),
        ] {
            let error = parse(yaml).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
        let endless = read(Some("/dev/zero".as_ref())).unwrap_err();
        assert!(endless.to_string().starts_with("--config /dev/zero: line 1 is not UTF-8 text"), "{endless}");
        let large = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&large, "\n".repeat(65_537)).unwrap();
        assert!(
            read(Some(large.path())).unwrap_err().to_string().ends_with("file is larger than 65536 bytes")
        );
    }
}
