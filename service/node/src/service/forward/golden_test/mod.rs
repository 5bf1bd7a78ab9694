//! Pins the bytes of every forwarded operation and result. Postcard has no field names, so a changed type would break a cluster of
//! mixed versions unnoticed.
//!
//! A line of `golden.txt` has a type, the enum variants for which it was added, the bytes, and their meaning as JSON. Lines never
//! change. `HOLDFAST_BLESS=1` appends those for new tags and variants.

mod sampler;

use std::collections::BTreeSet;
use std::path::Path;

use holdfast_core::access::Requester;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::sampler::Sampler;
use super::{Operation, check_encodings, encode};
use crate::service::ServiceError;

pub(super) struct Pinned {
    /// The lines that no type has read yet.
    unread: Vec<[String; 4]>,
    covered: BTreeSet<String>,
    added: String,
}

impl Pinned {
    pub(super) fn check_operation<O: Operation>(&mut self) {
        self.check::<O>(&format!("{} request", O::TAG));
        self.check::<O::Output>(&format!("{} result", O::TAG));
    }

    fn check<T: Serialize + DeserializeOwned>(&mut self, name: &str) {
        let show =
            |value: T| format!("{}\t{}", hex::encode(encode(&value)), serde_json::to_string(&value).unwrap());
        for [_, variants, bytes, json] in self.unread.extract_if(.., |line| line[0] == name) {
            let raw: Vec<_> = (0..bytes.len() / 2)
                .map(|at| u8::from_str_radix(&bytes[2 * at..][..2], 16).unwrap())
                .collect();
            assert_eq!(
                postcard::from_bytes(&raw).map(show),
                Ok(format!("{bytes}\t{json}")),
                "{name} has changed: {variants}"
            );
        }
        let mut sampler = Sampler::new(name);
        for attempt in 0..100_000 {
            if let Some((value, variants)) = sampler.sample::<T>() {
                let new: Vec<_> =
                    variants.into_iter().filter(|variant| self.covered.insert(variant.clone())).collect();
                if !new.is_empty() {
                    self.added += &format!("{name}\t{}\t{}\n", new.join(","), show(value));
                }
            }
            // A new variant may lie deep within known ones.
            if sampler.known.len() * 10 < attempt && sampler.known.is_subset(&self.covered) {
                return;
            }
        }
        panic!("{name}: no valid sample has {:?}; add a text to the sampler", &sampler.known - &self.covered);
    }
}

#[test]
fn every_operation_and_result_keeps_its_bytes() {
    let path =
        Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("src/service/forward/golden.txt");
    let text = std::fs::read_to_string(&path).unwrap();
    let fields = |line: &str| line.split('\t').map(str::to_owned).collect::<Vec<_>>().try_into().unwrap();
    let unread: Vec<[String; 4]> = text.lines().map(fields).collect();
    let covered = unread.iter().flat_map(|line| line[1].split(',')).map(str::to_owned).collect();
    let mut pinned = Pinned { unread, covered, added: String::new() };
    pinned.check::<Requester>("requester");
    pinned.check::<ServiceError>("error");
    check_encodings(&mut pinned);
    assert!(pinned.unread.is_empty(), "a tag is gone: {:?}", pinned.unread);
    if std::env::var_os("HOLDFAST_BLESS").is_some() {
        return std::fs::write(path, text + &pinned.added).unwrap();
    }
    assert!(pinned.added.is_empty(), "run with HOLDFAST_BLESS=1 to add:\n{}", pinned.added);
}
