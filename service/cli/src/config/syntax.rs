//! The check of JSON, YAML and TOML values. A valid value is never replaced by a broken one unless that is asked for.

use clap::Args;
use holdfast_api::terminal::printable;
use holdfast_runtime::document::check_syntax;
use holdfast_runtime::exit::{ExitReason, Fatal};

use crate::output;

/// A flag of the commands that replace values.
#[derive(Debug, Args)]
pub(super) struct SyntaxArg {
    /// Replace valid JSON, YAML or TOML by a value that is not valid
    #[arg(long)]
    allow_invalid: bool,
}

impl SyntaxArg {
    /// Checks a new value. If the old one is missing or broken too, as a template is, it only warns.
    pub(super) async fn check(
        &self,
        key: &str,
        media_type: &str,
        new: &[u8],
        old: impl Future<Output = Option<Vec<u8>>>,
    ) -> Result<(), Fatal> {
        let Some(why) = check_syntax(media_type, new).err().filter(|_| !self.allow_invalid) else {
            return Ok(());
        };
        let why = printable(&format!("the value of {key} is {why}"));
        if old.await.is_some_and(|old| check_syntax(media_type, &old).is_ok()) {
            return Err(Fatal::new(
                ExitReason::Refused,
                format!("{why}; the valid one stays unless you add --allow-invalid"),
            ));
        }
        output::warning(&why);
        Ok(())
    }
}
