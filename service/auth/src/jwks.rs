//! Reads an issuer's JSON Web Key Set (RFC 7517), and computes the next replicated key set from it.
//!
//! A key set names one issuer. The API server's can also have keys that are *scoped* to an issuer, with the id `ISSUER KID`:
//! those of its previous issuer, and those that only an issuer's own discovery document lists.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_core::access::{ISSUER_KEYS_MAX, KeySet, Outage, PublicKey, SigningKey};
use serde_json::Value;

use crate::jwt::algorithm_of;
use crate::verify::RECOVERY_MS;

/// How long a key is accepted after its issuer stopped listing it.
const RETIRED_KEY_MS: u64 = 3_600_000;
/// The longest key id.
const KEY_ID_BYTES_MAX: usize = 256;

/// Returns the usable signing keys of a key set, sorted by id. Keys of other types and uses are skipped.
pub(crate) fn parse(document: &Value) -> Result<Vec<SigningKey>, String> {
    let mut keys: Vec<_> = document["keys"].as_array().into_iter().flatten().filter_map(parse_key).collect();
    keys.sort_by(|a, b| a.id.cmp(&b.id));
    keys.dedup();
    match keys.len() {
        0 => Err("the key set has no signing key for RS256 (2048 to 8192 bits), ES256 or ES384".to_owned()),
        1..=ISSUER_KEYS_MAX => Ok(keys),
        count => Err(format!("the key set has {count} keys; the limit is {ISSUER_KEYS_MAX}")),
    }
}

fn parse_key(jwk: &Value) -> Option<SigningKey> {
    let bytes = |name: &str| URL_SAFE_NO_PAD.decode(jwk[name].as_str()?.trim_end_matches('=')).ok();
    let integer = |name| Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<_>>());
    // An uncompressed point (SEC 1).
    let point = |length| {
        let x = bytes("x")?;
        let y = bytes("y")?;
        (x.len() == length && y.len() == length).then(|| [vec![4], x, y].concat())
    };
    let key = match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
        ("RSA", _) => PublicKey::Rsa {
            n: integer("n").filter(|n| (256..=1024).contains(&n.len()))?,
            e: integer("e").filter(|e| (1..=5).contains(&e.len()))?,
        },
        ("EC", Some("P-256")) => PublicKey::P256(point(32)?),
        ("EC", Some("P-384")) => PublicKey::P384(point(48)?),
        _ => return None,
    };
    let allows = |name: &str, value: &str| jwk[name].as_str().is_none_or(|given| given == value);
    let id = jwk["kid"].as_str().unwrap_or_default();
    (allows("use", "sig") && allows("alg", algorithm_of(&key)) && id.len() <= KEY_ID_BYTES_MAX)
        .then(|| SigningKey { id: id.to_owned(), key, retired_ms: None })
}

/// Returns whether a key with this time of retirement still verifies tokens.
pub(crate) fn is_accepted(retired_ms: Option<u64>, now_ms: u64) -> bool {
    retired_ms.is_none_or(|retired| now_ms < retired.saturating_add(RETIRED_KEY_MS))
}

/// Returns a key that verifies only the tokens of one issuer.
pub(crate) fn scoped(issuer: &str, key: &SigningKey) -> SigningKey {
    SigningKey { id: format!("{issuer} {}", key.id), ..key.clone() }
}

/// Returns the `kid` of a key that is scoped to this issuer.
pub(crate) fn scoped_id<'a>(issuer: &str, key: &'a SigningKey) -> Option<&'a str> {
    key.id.strip_prefix(issuer)?.strip_prefix(' ')
}

/// Returns the keys that verify an issuer's tokens, each with its `kid`. An alias shares the keys of the set's own issuer.
pub(crate) fn keys_of<'a>(
    set: &'a KeySet,
    issuer: &str,
    is_alias: bool,
) -> impl Iterator<Item = (&'a str, &'a SigningKey)> {
    let has_all = is_alias || set.issuer == issuer;
    set.keys.iter().filter_map(move |key| {
        let own = (has_all && !is_scoped(key)).then_some(key.id.as_str());
        Some((scoped_id(issuer, key).or(own)?, key))
    })
}

/// Returns whether a key is scoped to an issuer that can publish keys. An issuer's own `kid` may have spaces too.
fn is_scoped(key: &SigningKey) -> bool {
    key.id.split_once(' ').is_some_and(|(issuer, _)| issuer.contains("://"))
}

/// Returns the fetched keys, followed by the stored ones that were retired recently. If the issuer has changed, its keys are
/// retired under the previous name, so that pods keep working until their tokens are renewed.
pub(crate) fn merge(stored: Option<&KeySet>, mut fetched: KeySet, now_ms: u64) -> KeySet {
    let Some(stored) = stored else { return fetched };
    let is_kept =
        |old: &&SigningKey| is_accepted(old.retired_ms, now_ms) && !is_distrusted(old, stored, &fetched);
    for old in Vec::from_iter(stored.keys.iter().filter(is_kept)) {
        // The API server's own ids are hashes, so an id with a space is scoped already.
        let is_renamed = stored.issuer != fetched.issuer && !old.id.contains(' ');
        let old = if is_renamed { scoped(&stored.issuer, old) } else { old.clone() };
        if !fetched.keys.iter().any(|key| key.id == old.id && key.key == old.key) {
            fetched.keys.push(SigningKey { retired_ms: old.retired_ms.or(Some(now_ms)), ..old });
        }
    }
    fetched.keys.truncate(ISSUER_KEYS_MAX);
    fetched
}

/// Returns whether a key is that of another Kubernetes that the settings no longer name. That is no rotation, and has no overlap.
fn is_distrusted(key: &SigningKey, stored: &KeySet, fetched: &KeySet) -> bool {
    let Some((issuer, _)) = key.id.split_once(' ').filter(|_| is_scoped(key) && key.retired_ms.is_none())
    else {
        return false;
    };
    issuer != stored.issuer && keys_of(fetched, issuer, false).next().is_none()
}

/// Returns the outage after one check of the API server. `down_since_ms` is `None` if the server responded.
pub(crate) fn next_outage(
    stored: Option<&Outage>,
    down_since_ms: Option<u64>,
    now_ms: u64,
) -> Option<Outage> {
    // An outage that begins before the kubelets have recovered from the last one continues it.
    let current =
        stored.filter(|outage| outage.until_ms.is_none_or(|end| now_ms < end.saturating_add(RECOVERY_MS)));
    match (current, down_since_ms) {
        (Some(outage), Some(_)) => Some(Outage { since_ms: outage.since_ms, until_ms: None }),
        (Some(outage), None) => {
            Some(Outage { since_ms: outage.since_ms, until_ms: outage.until_ms.or(Some(now_ms)) })
        }
        (None, since) => since.map(|since_ms| Outage { since_ms, until_ms: None }),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::access::{KeySet, Outage, PublicKey};
    use serde_json::{Value, json};

    use super::{RECOVERY_MS, RETIRED_KEY_MS, keys_of, merge, next_outage, parse};

    fn jwk(id: &str) -> Value {
        json!({ "kty": "EC", "crv": "P-256", "kid": id, "x": "A".repeat(43), "y": "A".repeat(43) })
    }

    fn listed(ids: &[&str]) -> KeySet {
        let keys = parse(&json!({ "keys": ids.iter().map(|id| jwk(id)).collect::<Vec<_>>() })).unwrap();
        KeySet { issuer: "https://issuer.test".to_owned(), keys, outage: None }
    }

    #[test]
    fn only_signing_keys_of_supported_algorithms_are_kept() {
        let with = |name: &str, value: &str| {
            let mut key = jwk(name);
            key[name] = value.into();
            key
        };
        let rsa =
            |digits: usize| json!({ "kty": "RSA", "n": format!("AAAA{}", "_".repeat(digits)), "e": "AQAB" });
        let mut keys =
            vec![with("use", "enc"), with("alg", "ES384"), with("kty", "oct"), with("x", "AA"), rsa(172)];
        assert!(parse(&json!({ "keys": keys })).unwrap_err().contains("no signing key"));
        keys.push(rsa(344));
        let kept = parse(&json!({ "keys": keys })).unwrap();
        assert_eq!(kept.len(), 1);
        assert_eq!(kept[0].key, PublicKey::Rsa { n: vec![255; 258], e: vec![1, 0, 1] });
    }

    #[test]
    fn a_key_that_is_no_longer_listed_stays_for_an_hour() {
        let retirements = |set: &KeySet| set.keys.iter().map(|key| key.retired_ms).collect::<Vec<_>>();
        let first = listed(&["a", "b"]);
        assert_eq!(merge(Some(&first), listed(&["b", "a"]), 5), first, "another order is no change");
        let rotated = merge(Some(&first), listed(&["b"]), 5);
        assert_eq!(retirements(&rotated), [None, Some(5)]);
        assert_eq!(merge(Some(&rotated), listed(&["b"]), 4 + RETIRED_KEY_MS), rotated);
        assert_eq!(merge(Some(&rotated), listed(&["b"]), 5 + RETIRED_KEY_MS), listed(&["b"]));
        assert_eq!(merge(Some(&rotated), listed(&["a", "b"]), 6), first);
    }

    #[test]
    fn a_key_of_another_issuer_has_no_name_for_this_one() {
        let set = listed(&["key 1", "https://other.test b"]);
        let ids = |issuer| keys_of(&set, issuer, false).map(|(id, _)| id).collect::<Vec<_>>();
        assert_eq!(ids(&set.issuer), ["key 1"]);
        assert_eq!(ids("https://other.test"), ["b"]);
    }

    #[test]
    fn the_previous_issuer_keeps_its_own_keys_for_an_hour() {
        fn keys<'a>(set: &'a KeySet, issuer: &str) -> Vec<(&'a str, Option<u64>)> {
            keys_of(set, issuer, false).map(|(id, key)| (id, key.retired_ms)).collect()
        }
        let first = listed(&["a"]);
        let moved = KeySet { issuer: "https://other.test".to_owned(), ..listed(&["b"]) };
        let changed = merge(Some(&first), moved.clone(), 5);
        assert_eq!(keys(&changed, &first.issuer), [("a", Some(5))]);
        assert_eq!(keys(&changed, &moved.issuer), [("b", None)]);
        assert_eq!(keys(&changed, "https://issuer"), []);
        assert_eq!(merge(Some(&changed), moved.clone(), 4 + RETIRED_KEY_MS), changed);
        assert_eq!(merge(Some(&changed), moved.clone(), 5 + RETIRED_KEY_MS), moved);

        // API servers that are restarted one by one name the two issuers in turn.
        let again = merge(Some(&merge(Some(&changed), first.clone(), 6)), moved, 7);
        assert_eq!(keys(&again, &first.issuer), [("a", Some(7))]);
        assert_eq!(again.keys.len(), 3);
    }

    #[test]
    fn another_kubernetes_loses_its_keys_at_once_unless_it_only_rotates_them() {
        let stored = listed(&["a", "https://other.test b"]);
        assert_eq!(merge(Some(&stored), listed(&["a"]), 5), listed(&["a"]));
        let rotated = merge(Some(&stored), listed(&["a", "https://other.test c"]), 5);
        assert_eq!(keys_of(&rotated, "https://other.test", false).count(), 2);
    }

    #[test]
    fn an_outage_keeps_its_start_until_the_kubelets_have_recovered() {
        let outage = |since_ms, until_ms| Some(Outage { since_ms, until_ms });
        let open = outage(1, None);
        let ended = outage(1, Some(9));
        for (stored, down_since, now, expected) in [
            (None, None, 2, None),
            (None, Some(1), 2, open.as_ref()),
            (open.as_ref(), Some(7), 8, open.as_ref()),
            (open.as_ref(), None, 9, ended.as_ref()),
            (ended.as_ref(), None, 8 + RECOVERY_MS, ended.as_ref()),
            (ended.as_ref(), Some(20), 21, open.as_ref()),
            (ended.as_ref(), None, 9 + RECOVERY_MS, None),
            (ended.as_ref(), Some(20), 9 + RECOVERY_MS, outage(20, None).as_ref()),
        ] {
            assert_eq!(next_outage(stored, down_since, now).as_ref(), expected, "{stored:?} at {now}");
        }
    }
}
