//! The cookies of a sign-in: a text and an expiry, encrypted under a key that is derived from the peer key.
//!
//! Every member can open them. A token is authenticated again for each request, so its cookie ends with it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::http::HeaderMap;
use axum::http::header::COOKIE;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use chacha20poly1305::aead::Aead as _;
use chacha20poly1305::{KeyInit, XChaCha20Poly1305, XNonce};
use hmac::{Hmac, Mac};
use holdfast_node::auth::ProviderSession;
use holdfast_node::service::Service;
use holdfast_runtime::keys::{KeyRing, SecretKey};
use sha2::Sha256;

/// The longest time for which a sign-in lasts.
const SIGN_IN_TIMEOUT: Duration = Duration::from_secs(28_800);
/// The longest token whose cookie stays below the 4,096 bytes that browsers keep.
pub(crate) const SIGN_IN_TOKEN_BYTES_MAX: usize = 2_900;
const NONCE_BYTES: usize = 24;

/// The time that a user has at the identity provider.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(900);

pub(crate) struct Cookie {
    name: &'static str,
    lifetime: Duration,
    same_site: &'static str,
}

/// Has the bearer token.
pub(crate) const SIGN_IN: Cookie =
    Cookie { name: "__Host-holdfast-console", lifetime: SIGN_IN_TIMEOUT, same_site: "Strict" };
/// Has the identity that a provider has confirmed. It has its own key, so that no token can pass for one.
pub(crate) const SESSION: Cookie =
    Cookie { name: "__Host-holdfast-session", lifetime: SIGN_IN_TIMEOUT, same_site: "Strict" };
/// Has the secrets of a sign-in at an identity provider. The browser must send it on its way back from there.
pub(crate) const ATTEMPT: Cookie =
    Cookie { name: "__Host-holdfast-attempt", lifetime: ATTEMPT_TIMEOUT, same_site: "Lax" };

fn unix_seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

impl Cookie {
    fn cipher(&self, key: &SecretKey) -> XChaCha20Poly1305 {
        let mac = Hmac::<Sha256>::new_from_slice(key.bytes()).expect("HMAC accepts a key of any length");
        <XChaCha20Poly1305 as KeyInit>::new(&mac.chain_update(self.name).finalize().into_bytes())
    }

    fn header(&self, value: &str, seconds: u64) -> String {
        format!(
            "{}={value}; Max-Age={seconds}; Path=/; Secure; HttpOnly; SameSite={}",
            self.name, self.same_site
        )
    }

    /// Returns the `Set-Cookie` header that stores a text.
    pub(crate) fn issue(&self, keys: &KeyRing, text: &str, now: SystemTime) -> String {
        let plain = [&unix_seconds(now + self.lifetime).to_be_bytes()[..], text.as_bytes()].concat();
        let nonce: [u8; NONCE_BYTES] = rand::random();
        let sealed =
            self.cipher(keys.first()).encrypt(&XNonce::from(nonce), &plain[..]).expect("a cookie is short");
        self.header(&URL_SAFE_NO_PAD.encode([&nonce[..], &sealed].concat()), self.lifetime.as_secs())
    }

    /// Returns the `Set-Cookie` header that removes it.
    pub(crate) fn remove(&self) -> String {
        self.header("", 0)
    }

    pub(crate) fn read(&self, service: &Service, headers: &HeaderMap) -> Option<Vec<u8>> {
        let keys = service.peer_keys()?;
        headers
            .get_all(COOKIE)
            .iter()
            .find_map(|cookies| self.open(&keys, cookies.as_bytes(), SystemTime::now()))
    }

    fn open(&self, keys: &KeyRing, cookies: &[u8], now: SystemTime) -> Option<Vec<u8>> {
        let mut cookies = cookies.split(|byte| *byte == b';');
        let value = cookies
            .find_map(|cookie| cookie.trim_ascii().strip_prefix(self.name.as_bytes())?.strip_prefix(b"="))?;
        let bytes = URL_SAFE_NO_PAD.decode(value).ok()?;
        let (nonce, sealed) = bytes.split_first_chunk::<NONCE_BYTES>()?;
        let plain =
            keys.all().iter().find_map(|key| self.cipher(key).decrypt(&XNonce::from(*nonce), sealed).ok())?;
        let (expiry, text) = plain.split_first_chunk()?;
        (unix_seconds(now) < u64::from_be_bytes(*expiry)).then(|| text.to_vec())
    }
}

/// Returns the bearer token in a request's cookie, unless the cookie is absent, expired or from another cluster.
pub fn token(service: &Service, headers: &HeaderMap) -> Option<Vec<u8>> {
    SIGN_IN.read(service, headers)
}

/// Returns the sign-in at an identity provider in a request's cookie.
pub fn session(service: &Service, headers: &HeaderMap) -> Option<ProviderSession> {
    serde_json::from_slice(&SESSION.read(service, headers)?).ok()
}

/// Returns the `Set-Cookie` header that stores one.
pub fn session_cookie(service: &Service, session: ProviderSession) -> Option<String> {
    Some(SESSION.issue(
        &*service.peer_keys()?,
        &session.encode(&service.policy(), SIGN_IN_TOKEN_BYTES_MAX)?,
        SystemTime::now(),
    ))
}

#[cfg(test)]
mod tests {
    use super::{KeyRing, SIGN_IN, SIGN_IN_TIMEOUT, SIGN_IN_TOKEN_BYTES_MAX, SystemTime};

    fn keys(letters: &str) -> KeyRing {
        letters
            .chars()
            .map(|letter| format!("{letter}{}=\n", "A".repeat(42)))
            .collect::<String>()
            .parse()
            .unwrap()
    }

    #[test]
    fn a_cookie_opens_under_any_current_peer_key_until_it_expires() {
        let now = SystemTime::now();
        let token = "t".repeat(SIGN_IN_TOKEN_BYTES_MAX);
        let cookie = SIGN_IN.issue(&keys("a"), &token, now);
        assert!(cookie.len() < 4_096 && !cookie.contains("tttttttt"));
        let sent = format!("theme=dunkelgrün; {cookie}");
        assert_eq!(
            SIGN_IN.open(&keys("ba"), sent.as_bytes(), now + SIGN_IN_TIMEOUT / 2),
            Some(token.into_bytes())
        );
        assert_eq!(SIGN_IN.open(&keys("a"), sent.as_bytes(), now + SIGN_IN_TIMEOUT), None);
        assert_eq!(SIGN_IN.open(&keys("b"), sent.as_bytes(), now), None);
        assert_eq!(SIGN_IN.open(&keys("a"), cookie.replacen('=', "=AAAA", 1).as_bytes(), now), None);
    }
}
