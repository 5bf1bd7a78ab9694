//! The cache files that released clients have written, from `tests/fixtures`.

use std::{fs, path::Path};

use super::{refusing, with_timeout};
use crate::{
    client::{Client, ConfigSnapshot},
    config::SecretPrefixes,
};

/// Describes a config in the form of the fixtures' `keys.txt` and `release.txt`.
fn describe(config: &ConfigSnapshot) -> String {
    let mut lines = vec![format!("{} {}\n", config.revision, config.release.as_deref().unwrap_or("-"))];
    for (name, item) in &config.items {
        let hex: Vec<_> = item.value.iter().flatten().map(|byte| format!("{byte:02x}")).collect();
        lines.push(format!(
            "{name} {} {} {} {}\n",
            item.key,
            item.content_type,
            item.mod_revision,
            hex.concat()
        ));
    }
    lines.concat()
}

/// Earlier releases wrote the same form. The first of them had no `replaced`, and neither has `rust-release.json`.
#[tokio::test]
async fn a_program_starts_from_the_cache_files_of_a_released_client() {
    let (_socket, address) = refusing();
    let client = Client::new([address]).unwrap();
    let package = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or(env!("CARGO_MANIFEST_DIR").into());
    let folder = Path::new(&package).join("../../tests/fixtures/4d293e7d/caches");
    for (kind, prefixes) in [("keys", &["base/", "app/"][..]), ("release", &["app/"])] {
        let source = client.config("default", prefixes.iter().copied()).released(kind == "release");
        let mut follower = source.cache(folder.join(format!("rust-{kind}.json"))).follow();
        let config = with_timeout(follower.next()).await.unwrap();
        assert_eq!(describe(&config), fs::read_to_string(folder.join(format!("{kind}.txt"))).unwrap());
        // `config sync` keeps this beside its cache file.
        let secrets = fs::read(folder.join(format!("rust-{kind}.json.secrets"))).unwrap();
        assert_eq!(serde_json::from_slice::<SecretPrefixes>(&secrets).unwrap().prefixes, ["base/"]);
    }
}
