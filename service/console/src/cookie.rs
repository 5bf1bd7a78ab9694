//! The sign-in cookie: a bearer token and an expiry, encrypted under a key that is derived from the peer key.
//!
//! Every member can open it. The token is authenticated again for each request, so the cookie ends with the token.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::http::HeaderMap;
use axum::http::header::COOKIE;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use chacha20poly1305::aead::Aead as _;
use chacha20poly1305::{KeyInit, XChaCha20Poly1305, XNonce};
use hmac::{Hmac, Mac};
use holdfast_node::service::Service;
use holdfast_runtime::keys::{KeyRing, SecretKey};
use sha2::Sha256;

const NAME: &str = "__Host-holdfast-console";
/// The longest time for which a sign-in lasts.
const SIGN_IN_TIMEOUT: Duration = Duration::from_secs(28_800);
/// The longest token whose cookie stays below the 4,096 bytes that browsers keep.
pub(crate) const SIGN_IN_TOKEN_BYTES_MAX: usize = 2_900;
const NONCE_BYTES: usize = 24;

fn cipher(key: &SecretKey) -> XChaCha20Poly1305 {
    let mac = Hmac::<Sha256>::new_from_slice(key.bytes()).expect("HMAC accepts a key of any length");
    <XChaCha20Poly1305 as KeyInit>::new(&mac.chain_update(NAME).finalize().into_bytes())
}

fn unix_seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

fn set_cookie(value: &str, seconds: u64) -> String {
    format!("{NAME}={value}; Max-Age={seconds}; Path=/; Secure; HttpOnly; SameSite=Strict")
}

/// Returns the `Set-Cookie` header that signs in.
pub(crate) fn issue(keys: &KeyRing, token: &str, now: SystemTime) -> String {
    let plain = [&unix_seconds(now + SIGN_IN_TIMEOUT).to_be_bytes()[..], token.as_bytes()].concat();
    let nonce: [u8; NONCE_BYTES] = rand::random();
    let sealed = cipher(keys.first()).encrypt(&XNonce::from(nonce), &plain[..]).expect("a token is short");
    set_cookie(&URL_SAFE_NO_PAD.encode([&nonce[..], &sealed].concat()), SIGN_IN_TIMEOUT.as_secs())
}

/// Returns the `Set-Cookie` header that signs out.
pub(crate) fn remove() -> String {
    set_cookie("", 0)
}

/// Returns the bearer token in a request's cookie, unless the cookie is absent, expired or from another cluster.
pub fn token(service: &Service, headers: &HeaderMap) -> Option<Vec<u8>> {
    let keys = service.peer_keys()?;
    headers.get_all(COOKIE).iter().find_map(|cookies| open(&keys, cookies.as_bytes(), SystemTime::now()))
}

fn open(keys: &KeyRing, cookies: &[u8], now: SystemTime) -> Option<Vec<u8>> {
    let mut cookies = cookies.split(|byte| *byte == b';');
    let value =
        cookies.find_map(|cookie| cookie.trim_ascii().strip_prefix(NAME.as_bytes())?.strip_prefix(b"="))?;
    let bytes = URL_SAFE_NO_PAD.decode(value).ok()?;
    let (nonce, sealed) = bytes.split_first_chunk::<NONCE_BYTES>()?;
    let plain = keys.all().iter().find_map(|key| cipher(key).decrypt(&XNonce::from(*nonce), sealed).ok())?;
    let (expiry, token) = plain.split_first_chunk()?;
    (unix_seconds(now) < u64::from_be_bytes(*expiry)).then(|| token.to_vec())
}

#[cfg(test)]
mod tests {
    use super::{KeyRing, SIGN_IN_TIMEOUT, SIGN_IN_TOKEN_BYTES_MAX, SystemTime, issue, open};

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
        let (now, token) = (SystemTime::now(), "t".repeat(SIGN_IN_TOKEN_BYTES_MAX));
        let cookie = issue(&keys("a"), &token, now);
        assert!(cookie.len() < 4_096 && !cookie.contains("tttttttt"));
        let sent = format!("theme=dunkelgrün; {cookie}");
        assert_eq!(open(&keys("ba"), sent.as_bytes(), now + SIGN_IN_TIMEOUT / 2), Some(token.into_bytes()));
        assert_eq!(open(&keys("a"), sent.as_bytes(), now + SIGN_IN_TIMEOUT), None);
        assert_eq!(open(&keys("b"), sent.as_bytes(), now), None);
        assert_eq!(open(&keys("a"), cookie.replacen('=', "=AAAA", 1).as_bytes(), now), None);
    }
}
