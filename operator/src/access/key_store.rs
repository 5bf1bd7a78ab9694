//! The PKCS #12 files that Java reads.

use anyhow::Result;
use holdfast_runtime::pki::{self, PemPair};
use p12_keystore::{Certificate, KeyStore, KeyStoreEntry, PrivateKey, PrivateKeyChain};

/// Java needs one. It protects nothing, because the same Secret has the key as PEM, and it is constant, so that a running
/// program can read a renewed file.
pub(super) const PASSWORD: &str = "changeit";
const ALIAS: &str = "holdfast";

fn certificates(pem: &str) -> Result<Vec<Certificate>> {
    pki::certificates(pem)?.iter().map(|der| Ok(Certificate::from_der(der)?)).collect()
}

pub(super) fn of_key(pair: &PemPair) -> Result<Vec<u8>> {
    let key = PrivateKey::from_der(pki::private_key(&pair.key)?.secret_der())?;
    let chain = PrivateKeyChain::new(ALIAS, key, certificates(&pair.certificate)?);
    let mut store = KeyStore::new();
    store.add_entry(ALIAS, KeyStoreEntry::PrivateKeyChain(chain));
    Ok(store.writer(PASSWORD).write()?)
}

pub(super) fn of_trust(bundle: &str) -> Result<Vec<u8>> {
    let mut store = KeyStore::new();
    for (number, certificate) in certificates(bundle)?.into_iter().enumerate() {
        store.add_entry(&format!("{ALIAS}-{number}"), KeyStoreEntry::Certificate(certificate));
    }
    Ok(store.writer(PASSWORD).write()?)
}
