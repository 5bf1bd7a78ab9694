//! `holdfast config secret`, and the masking of values in tables, diffs, histories and streams. The server says which are secret.

use std::time::Duration;

use clap::{Args, Subcommand};
use holdfast_api::config::{ConfigItem, KeyChange, SecretPrefixes};
use holdfast_api::query::ListQuery;
use holdfast_runtime::exit::Fatal;

use crate::config::prefix::describe_prefix;
use crate::output;
use crate::target::ClientTarget;

pub(super) use holdfast_formats::document::MASK;

/// The time for which a stream waits for the secret prefixes.
const READ_TIME: Duration = Duration::from_secs(5);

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
    /// List the secret prefixes, with those that override one in a layer of a release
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
    if !is_secret && list(target).await.is_ok_and(|secrets| secrets.cover(&prefix)) {
        output::warning(
            "its values stay secret: a shorter prefix is marked, or they override a secret in a release",
        );
    }
    output::done(target.output, &format!("{shown} is {}marked secret", if is_secret { "" } else { "not " }))
}

pub(super) async fn list(target: &ClientTarget) -> Result<SecretPrefixes, Fatal> {
    let listed = target.client().secret_prefixes(&target.namespace).await;
    Ok(listed.map_err(|error| target.failed("list the secret prefixes", &error))?.value)
}

/// Gives the copies below `to` the marks that their sources have below `from`.
pub(super) async fn copy_marks(
    target: &ClientTarget,
    from: &str,
    to: &str,
    copies: &[&str],
) -> Result<(), Fatal> {
    let secrets = list(target).await?;
    let below = secrets.prefixes.iter().filter_map(|mark| mark.strip_prefix(from));
    let names: Vec<_> = if secrets.cover(from) { vec![""] } else { below.collect() };
    // A layer has a secret name for each secret of its base, and overrides few of them.
    let marks = names.into_iter().map(|name| format!("{to}{name}"));
    add_marks(target, marks.filter(|mark| copies.iter().any(|key| key.starts_with(mark))).collect()).await
}

/// Marks prefixes that get secret values, before they are written.
pub(super) async fn add_marks(target: &ClientTarget, marks: Vec<String>) -> Result<(), Fatal> {
    if marks.is_empty() {
        return Ok(());
    }
    let secrets = list(target).await?;
    for mark in marks.into_iter().filter(|mark| !secrets.cover(mark)) {
        target.client().mark_secret(&target.namespace, &mark, true).await.map_err(|error| {
            let what = format!("copy secret values to {mark:?}, which must be marked first");
            let advice =
                format!("have an owner run `holdfast config secret add {}`", crate::names::shell_word(&mark));
            target.refused(crate::failure::exit_reason(&error), &what, &error.to_string(), &advice)
        })?;
        output::notice(&format!("marked {mark:?} as secret, like its source"));
    }
    Ok(())
}

/// A flag of the commands that print values among other output.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(super) struct ShowSecrets {
    /// Do not mask secret values
    #[arg(long)]
    pub(super) show_secrets: bool,
}

impl ShowSecrets {
    /// Returns the prefixes to mask.
    pub(super) async fn masked(self, target: &ClientTarget) -> Result<SecretPrefixes, Fatal> {
        if self.show_secrets {
            return Ok(SecretPrefixes::default());
        }
        list(target).await
    }

    /// Returns a mask for the events of a watch.
    pub(super) fn for_stream(self, target: ClientTarget) -> StreamMask {
        let valid_until = if self.show_secrets { u64::MAX } else { 0 };
        StreamMask { target, secrets: SecretPrefixes::default(), valid_until }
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

/// The secret prefixes for a stream. A prefix can be marked while it runs, so they are never older than the values.
pub(super) struct StreamMask {
    target: ClientTarget,
    secrets: SecretPrefixes,
    /// The revision at which they were read.
    valid_until: u64,
}

impl StreamMask {
    /// Removes the secret values of a revision, or all if the prefixes cannot be read.
    pub(super) async fn apply(&mut self, revision: u64, mut items: Vec<&mut ConfigItem>) {
        if self.valid_until < revision && !items.is_empty() {
            let client = self.target.client().with_deadline(READ_TIME);
            match client.secret_prefixes(&self.target.namespace).await {
                Ok(listed) => (self.secrets, self.valid_until) = (listed.value, listed.revision.unwrap_or(0)),
                Err(error) => output::warning(&format!(
                    "cannot list the secret prefixes, so all values are masked: {error}"
                )),
            }
        }
        items.retain(|item| self.valid_until < revision || self.secrets.cover(&item.key));
        items.into_iter().for_each(|item| item.value = None);
    }
}

/// Returns the preview of a value, which an item lacks if it is masked.
pub(super) fn preview(item: &ConfigItem) -> String {
    item.value.as_deref().map_or_else(|| MASK.to_owned(), super::value::preview)
}
