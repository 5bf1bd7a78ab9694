//! `holdfast access token`: static tokens, which are generated here. The cluster gets only their digests.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use clap::{Args, Subcommand};
use holdfast_api::access::Token;
use holdfast_api::duration;
use holdfast_runtime::exit::{ExitReason, Fatal};
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::access::grant::{self, BindingScope};
use crate::access::{date, failed, records, unix_now};
use crate::output;
use crate::target::ClientTarget;

/// The start of every token, by which secret scanners can recognize one.
const TOKEN_PREFIX: &str = "holdfast_";
/// The longest name, which leaves space in a record's name for the suffix of the ID.
const NAME_LENGTH: usize = 100;

#[derive(Debug, Subcommand)]
pub(super) enum TokenCommand {
    /// Create a token for the subject token:NAME, and print it
    ///
    /// The token is printed only this once. A name can have several tokens, so to rotate one,
    /// create another and then delete the old one by its ID.
    #[command(after_help = "Examples:
  holdfast access token create ci --role user > ci.token
  holdfast access token create nightly --role backup --all-namespaces --ttl 365d")]
    Create(CreateArgs),
    /// List the IDs, subjects and expiry times of the tokens
    #[command(after_help = "Example:
  holdfast access token list")]
    List,
    /// Delete one token, or all tokens of a name; the bindings of their subject remain
    #[command(after_help = "Examples:
  holdfast access token delete ci.5f0c2a9e
  holdfast access token delete ci")]
    Delete {
        /// ID of a token, or a name
        #[arg(value_name = "ID|NAME")]
        name: String,
    },
    /// Make tokens valid again that a restore has suspended
    ///
    /// A backup can have tokens that were deleted after it. Without an argument, this lists the
    /// suspended tokens, and fails if there are any.
    #[command(after_help = "Examples:
  holdfast access token resume
  holdfast access token resume ci nightly.5f0c2a9e
  holdfast access token resume --all")]
    Resume {
        /// IDs of tokens, or names
        #[arg(value_name = "ID|NAME")]
        names: Vec<String>,
        /// Resume all suspended tokens
        #[arg(long, conflicts_with = "names")]
        all: bool,
    },
}

#[derive(Debug, Args)]
#[command(mut_arg("all_namespaces", |arg| arg.requires("role")))]
pub(super) struct CreateArgs {
    /// Name of the token's holder: letters, digits, dots, dashes and underscores
    #[arg(value_name = "NAME", value_parser = parse_name)]
    name: String,
    /// Lifetime of the token, such as 12h or 365d
    #[arg(long, value_name = "TIME", default_value = "90d", value_parser = parse_lifetime)]
    ttl: Duration,
    /// Also give this role to token:NAME, as `holdfast access grant` does
    #[arg(long, value_name = "ROLE")]
    role: Option<String>,
    #[command(flatten)]
    scope: BindingScope,
}

fn parse_name(text: &str) -> Result<String, String> {
    let name = text.strip_prefix("token:").unwrap_or(text);
    let is_valid = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
        && name.len() <= NAME_LENGTH;
    is_valid.then(|| name.to_owned()).ok_or_else(|| {
        format!("expected up to {NAME_LENGTH} letters, digits, dots, dashes and underscores, starting with a letter or digit")
    })
}

fn parse_lifetime(text: &str) -> Result<Duration, String> {
    let lifetime = duration::parse(text).map_err(|error| error.to_string())?;
    if lifetime.as_secs() > 0 { Ok(lifetime) } else { Err("it must be at least 1s".to_owned()) }
}

pub(super) async fn run(command: TokenCommand, target: &ClientTarget) -> Result<(), Fatal> {
    match command {
        TokenCommand::Create(args) => create(args, target).await,
        TokenCommand::List => records::list::<Token>(target).await,
        TokenCommand::Delete { name } => delete(target, &name).await,
        TokenCommand::Resume { names, all } => resume(target, &names, all).await,
    }
}

async fn create(args: CreateArgs, target: &ClientTarget) -> Result<(), Fatal> {
    let CreateArgs { name, ttl, role, scope } = args;
    let subject = format!("token:{name}");
    // First, so that a misspelled role leaves no token behind.
    let rights = match role {
        Some(role) => grant::describe(&grant::grant(target, &subject, &role, &scope).await?),
        None => format!("to give it rights, run `holdfast access grant {subject} ROLE`"),
    };
    let token = format!("{TOKEN_PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>()));
    let sha256 = hex::encode(Sha256::digest(&token));
    let id = format!("{name}.{sha256:.8}");
    let expires_at = unix_now().saturating_add(ttl.as_secs());
    let record = Token {
        name: id.clone(),
        subject: Some(subject.clone()),
        sha256,
        expires_at: Some(expires_at),
        ..Token::default()
    };
    let written = target.client().put_record(&record).await;
    written.map_err(|error| failed(target, &format!("create token {id}"), &error))?;
    let created = json!({ "name": id, "subject": subject, "expires_at": expires_at, "token": token });
    output::result(target.output, &created, |_| {
        output::line(&token)?;
        output::notice(&format!(
            "token {id} expires at {}, and cannot be shown again; save it to a file for --token-file\n{rights}",
            date(expires_at)
        ));
        Ok(())
    })
}

/// Returns whether a token has this ID, or belongs to this name.
fn is_named(token: &Token, name: &str) -> bool {
    let subject = format!("token:{}", name.strip_prefix("token:").unwrap_or(name));
    token.name == name || token.subject == Some(subject)
}

async fn resume(target: &ClientTarget, names: &[String], all: bool) -> Result<(), Fatal> {
    let mut list = records::fetch_all::<Token>(target).await?;
    if let Some(unknown) = names.iter().find(|name| !list.items.iter().any(|token| is_named(token, name))) {
        return Err(records::not_found::<Token>(target, "resume", unknown));
    }
    let is_chosen = |token: &Token| names.is_empty() || names.iter().any(|name| is_named(token, name));
    list.items.retain(|token| token.suspended == Some(true) && is_chosen(token));
    if list.items.is_empty() {
        return output::done(target.output, "no such token is suspended");
    }
    if names.is_empty() && !all {
        output::result(target.output, &list, |list| records::show(&list.items))?;
        let reason = "nothing was changed\n  \
                      next:  delete the tokens that were deleted after the backup, then name the others or give --all";
        return Err(Fatal::new(ExitReason::Usage, reason));
    }
    let mut lines = Vec::new();
    for token in list.items {
        let token = Token { suspended: None, ..token };
        let written = target.client().put_record(&token).await;
        written.map_err(|error| failed(target, &format!("resume token {}", token.name), &error))?;
        lines.push(format!("token {} resumed", token.name));
    }
    output::done(target.output, &lines.join("\n"))
}

async fn delete(target: &ClientTarget, name: &str) -> Result<(), Fatal> {
    let mut tokens = records::fetch_all::<Token>(target).await?.items;
    tokens.retain(|token| is_named(token, name));
    if tokens.is_empty() {
        return Err(records::not_found::<Token>(target, "delete", name));
    }
    let mut lines = Vec::new();
    // Nothing is printed meanwhile, because a closed pipe would end the command with tokens left.
    for Token { name, .. } in &tokens {
        let deleted = target.client().delete_record::<Token>(name).await;
        deleted.map_err(|error| failed(target, &format!("delete token {name}"), &error))?;
        lines.push(format!("token {name} deleted"));
    }
    output::done(target.output, &lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::parse_lifetime;

    #[test]
    fn a_lifetime_may_be_in_days() {
        let seconds = |text| parse_lifetime(text).map(|lifetime| lifetime.as_secs());
        assert_eq!(["90d", "1h30m"].map(seconds), [Ok(7_776_000), Ok(5_400)]);
        for text in ["", "0d", "0", "500ms", "90", "1.5d", "-1d", "1y"] {
            assert!(seconds(text).is_err(), "{text}");
        }
    }
}
