//! The Secret with a cluster's keys and admin token.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use holdfast_crds::names::{self, SECRET_ADMIN_TOKEN, SECRET_GOSSIP_KEY, SECRET_PEER_KEY};
use k8s_openapi::api::core::v1::Secret;

use crate::cluster::build::{owned, set_labels};
use crate::cluster::desired::Desired;

/// Formats an admin token. It is URL-safe, because users paste it into shells and headers.
pub(crate) fn admin_token(random: [u8; 32]) -> String {
    URL_SAFE_NO_PAD.encode(random)
}

/// Builds the Secret with the peer key, the gossip key and the admin token, 32 random bytes each. It is
/// created only once, because members with different keys cannot communicate.
#[must_use]
pub fn keys(desired: &Desired, random: [[u8; 32]; 3]) -> Secret {
    let [peer, gossip, admin] = random;
    let texts = BTreeMap::from([
        (SECRET_PEER_KEY.to_owned(), STANDARD.encode(peer)),
        (SECRET_GOSSIP_KEY.to_owned(), STANDARD.encode(gossip)),
        (SECRET_ADMIN_TOKEN.to_owned(), admin_token(admin)),
    ]);
    let mut metadata = owned(&desired.identity, names::keys_secret(&desired.identity.name));
    set_labels(&mut metadata, &desired.pods.overrides.labels);
    Secret { metadata, string_data: Some(texts), type_: Some("Opaque".to_owned()), ..Secret::default() }
}
