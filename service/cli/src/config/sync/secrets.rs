//! Keeps track of the prefixes whose files are private, also while the cluster cannot be asked.

use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_api::config::SecretPrefixes;

use crate::target::ClientTarget;

const READ_TIME: Duration = Duration::from_secs(5);

pub(super) struct KnownSecrets {
    /// A file beside the last good copy.
    copy: Option<PathBuf>,
    pub(super) prefixes: SecretPrefixes,
    is_known: bool,
}

impl KnownSecrets {
    pub(super) fn load(cache: Option<&Path>) -> Self {
        let copy = cache.map(|cache| {
            let mut name = cache.as_os_str().to_owned();
            name.push(".secrets");
            PathBuf::from(name)
        });
        let stored = copy.as_ref().and_then(|copy| serde_json::from_slice(&std::fs::read(copy).ok()?).ok());
        // Until the prefixes are known, any value may be secret.
        let mut all = SecretPrefixes::default();
        all.prefixes.push(String::new());
        Self { copy, is_known: stored.is_some(), prefixes: stored.unwrap_or(all) }
    }

    /// Reads the prefixes again. It fails only if they have never been read.
    pub(super) async fn refresh(&mut self, target: &ClientTarget) -> Result<(), String> {
        let prefixes =
            match target.client().with_deadline(READ_TIME).stale_secret_prefixes(&target.namespace).await {
                Ok(listed) => listed.value,
                Err(_) if self.is_known => return Ok(()),
                Err(error) => return Err(format!("cannot list the secret prefixes: {error}")),
            };
        if let Some(copy) = self.copy.as_ref().filter(|_| !self.is_known || prefixes != self.prefixes) {
            // Saving the last good copy fails for the same reasons, and reports them.
            let _ = copy.parent().map(std::fs::create_dir_all);
            let _ = std::fs::write(copy, serde_json::json!(prefixes).to_string());
        }
        self.prefixes = prefixes;
        self.is_known = true;
        Ok(())
    }
}
