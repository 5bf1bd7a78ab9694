//! `holdfast config secret`, and the masking of values in diffs and histories.

use clap::{Args, Subcommand};
use holdfast_api::config::{ConfigItem, KeyChange, SecretPrefixes};
use holdfast_api::query::ListQuery;
use holdfast_runtime::exit::Fatal;

use crate::config::prefix::describe_prefix;
use crate::output;
use crate::target::ClientTarget;

pub(super) use holdfast_formats::document::MASK;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Mark a prefix as secret
    #[command(after_help = "Example:\n  holdfast config secret add app/credentials/")]
    Add {
        /// Start of the keys
        prefix: String,
    },
    /// Remove the mark
    #[command(after_help = "Example:\n  holdfast config secret rm app/credentials/")]
    Rm {
        /// Prefix that is marked
        prefix: String,
    },
    /// List the secret prefixes
    #[command(after_help = "Example:\n  holdfast config secret list")]
    List,
}

pub(super) async fn run(command: Command, target: &ClientTarget) -> Result<(), Fatal> {
    let (prefix, is_secret) = match command {
        Command::Add { prefix } => (prefix, true),
        Command::Rm { prefix } => (prefix, false),
        Command::List => {
            let list = list(target).await?;
            return output::result(target.output, &list, |list| {
                output::table(&["PREFIX"], &Vec::from_iter(list.prefixes.iter().map(|it| vec![it.clone()])))
            });
        }
    };
    let shown = describe_prefix(target, &prefix);
    target
        .client()
        .mark_secret(&target.namespace, &prefix, is_secret)
        .await
        .map_err(|error| target.failed(&format!("mark {shown}"), &error))?;
    let first = ListQuery { prefix: Some(prefix.clone()), limit: Some(1), ..ListQuery::default() };
    if is_secret
        && target
            .client()
            .list_config(&target.namespace, &first)
            .await
            .is_ok_and(|found| found.value.items.is_empty())
    {
        output::warning(&format!(
            "no key starts with {prefix:?} yet; a mark is compared with the start of the whole key"
        ));
    }
    output::done(target.output, &format!("{shown} is {}marked secret", if is_secret { "" } else { "not " }))
}

pub(super) async fn list(target: &ClientTarget) -> Result<SecretPrefixes, Fatal> {
    let listed = target.client().secret_prefixes(&target.namespace).await;
    Ok(listed.map_err(|error| target.failed("list the secret prefixes", &error))?.value)
}

/// Gives a prefix the marks of the one whose keys are copied to it.
pub(super) async fn copy_marks(target: &ClientTarget, from: &str, to: &str) -> Result<(), Fatal> {
    let secrets = list(target).await?;
    let below = secrets.prefixes.iter().filter_map(|mark| mark.strip_prefix(from));
    let names: Vec<_> = if secrets.cover(from) { vec![""] } else { below.collect() };
    add_marks(target, names.into_iter().map(|name| format!("{to}{name}")).collect()).await
}

/// Marks prefixes that get secret values, or warns if the caller may not.
pub(super) async fn add_marks(target: &ClientTarget, marks: Vec<String>) -> Result<(), Fatal> {
    if marks.is_empty() {
        return Ok(());
    }
    let secrets = list(target).await?;
    for mark in marks.into_iter().filter(|mark| !secrets.cover(mark)) {
        match target.client().mark_secret(&target.namespace, &mark, true).await {
            Ok(_) => output::notice(&format!("marked {mark:?} as secret, like its source")),
            Err(error) => output::warning(&format!(
                "{mark:?} gets secret values, but cannot be marked: {error}; have an owner run `holdfast config secret add {}`",
                crate::names::shell_word(&mark)
            )),
        }
    }
    Ok(())
}

/// A flag of the commands that print diffs or histories.
#[derive(Debug, Clone, Copy, Args)]
pub(super) struct ShowSecrets {
    /// Do not mask the values under secret prefixes
    #[arg(long)]
    show_secrets: bool,
}

impl ShowSecrets {
    /// Returns the prefixes to mask.
    pub(super) async fn masked(self, target: &ClientTarget) -> Result<SecretPrefixes, Fatal> {
        if self.show_secrets {
            return Ok(SecretPrefixes::default());
        }
        list(target).await
    }

    /// Removes both values of each change that involves a secret key.
    pub(super) async fn mask(self, target: &ClientTarget, changes: &mut [KeyChange]) -> Result<(), Fatal> {
        let secrets = self.masked(target).await?;
        for KeyChange { from, to, .. } in changes {
            if from.iter().chain(&*to).any(|item| secrets.cover(&item.key)) {
                from.iter_mut().chain(to).for_each(|item: &mut ConfigItem| item.value = None);
            }
        }
        Ok(())
    }
}
