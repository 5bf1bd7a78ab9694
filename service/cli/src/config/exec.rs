//! `holdfast config exec`: runs a program with the keys of a prefix as environment variables.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use clap::Args;
use holdfast_api::config::ConfigItem;
use holdfast_api::terminal::printable;
use holdfast_runtime::exit::{ExitReason, Fatal};

use crate::config::export::read_folder;
use crate::target::ClientTarget;
use crate::{names, output};

/// Linux's limit for one variable, with its name, `=` and terminator.
const VARIABLE_BYTES_MAX: usize = 128 << 10;

/// The flags of `holdfast config exec`.
#[derive(Debug, Args)]
pub(super) struct ExecArgs {
    /// Prefix of the keys, such as app/. It is removed from the variable names
    #[arg(value_name = "PREFIX", value_parser = names::folder)]
    prefix: String,
    /// Do not convert the names to upper case
    #[arg(long)]
    keep_case: bool,
    /// Command to run, with its arguments
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<String>,
}

/// `holdfast config exec`. Replaces this process, and returns only if that fails.
pub(super) async fn exec(args: ExecArgs, target: &ClientTarget) -> Result<ExitCode, Fatal> {
    let ExecArgs { prefix, keep_case, command } = args;
    let (program, arguments) = command.split_first().expect("a command is required");
    let cannot_run = |cause: &str| printable(&format!("cannot run {program}: {cause}"));
    let items = read_folder(target, &prefix, None).await?;
    let variables =
        variables(&items, keep_case).map_err(|cause| Fatal::new(ExitReason::Refused, cannot_run(&cause)))?;
    let variables = variables.iter().map(|(name, (_, value))| (name, OsStr::from_bytes(value)));
    let error = Command::new(program).args(arguments).envs(variables).exec();
    output::notice(&format!("error: {}", cannot_run(&error.to_string())));
    Ok(ExitCode::from(if error.kind() == ErrorKind::NotFound { 127 } else { 126 }))
}

/// Returns the key and the value of each variable.
fn variables(items: &[ConfigItem], keep_case: bool) -> Result<BTreeMap<String, (&str, &[u8])>, String> {
    let mut variables = BTreeMap::new();
    for ConfigItem { key, value, .. } in items {
        let name = key.replace(|c: char| !c.is_alphanumeric(), "_");
        let name = if keep_case { name } else { name.to_uppercase() };
        let value = value.as_deref().unwrap_or_default();
        if value.contains(&0) {
            return Err(format!("the value of {key:?} contains a NUL byte; use `holdfast config sync`"));
        }
        if VARIABLE_BYTES_MAX < name.len() + value.len() + 2 {
            return Err(format!("{key:?} exceeds {VARIABLE_BYTES_MAX} bytes; use `holdfast config sync`"));
        }
        if let Some((other, _)) = variables.insert(name.clone(), (key.as_str(), value)) {
            return Err(format!("both {other:?} and {key:?} would be the variable {name}"));
        }
    }
    Ok(variables)
}
