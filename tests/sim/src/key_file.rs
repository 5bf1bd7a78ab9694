//! The file with the encryption keys, which all nodes share.

use std::cell::RefCell;
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_runtime::keys::KeyRing;

/// It is in the run's directory, and so on no simulated disk.
const PATH: &str = "encryption.keys";
const KEYS_MAX: usize = 3;

#[derive(Default)]
pub struct KeyFile {
    /// The newest first.
    lines: RefCell<Vec<String>>,
}

impl KeyFile {
    /// Returns the path for a starting node, once the file exists.
    pub fn path(&self) -> Option<PathBuf> {
        (!self.lines.borrow().is_empty()).then(|| PATH.into())
    }

    pub fn fingerprints(&self) -> Vec<String> {
        self.text().parse::<KeyRing>().map(|keys| keys.fingerprints()).unwrap_or_default()
    }

    /// Puts a new key first, unless the file is full.
    pub fn add_key(&self) {
        if self.lines.borrow().len() < KEYS_MAX {
            self.lines.borrow_mut().insert(0, STANDARD.encode(rand::random::<[u8; 32]>()));
            self.write();
        }
    }

    pub fn remove_old_keys(&self) {
        self.lines.borrow_mut().truncate(1);
        self.write();
    }

    fn text(&self) -> String {
        self.lines.borrow().join("\n")
    }

    fn write(&self) {
        tracing::info!("the key file has {:?}", self.fingerprints());
        let temporary = format!("{PATH}.tmp");
        let written =
            std::fs::write(&temporary, self.text()).and_then(|()| std::fs::rename(&temporary, PATH));
        written.expect("write the key file");
    }
}
