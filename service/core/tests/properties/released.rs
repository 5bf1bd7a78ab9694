//! `apply` is frozen for a released level: the logs that a release recorded give the same rows and responses in every later
//! build. Otherwise a restarted or joining member would diverge from the others.

use std::collections::BTreeSet;
use std::path::Path;

use holdfast_core::domain::{Machine, MemoryTables, Proposal, StateHash};
use holdfast_core::{LeaderId, NodeId};

/// The leader of an entry, its encoded proposal, and the membership that follows it.
type Entry = (LeaderId, Vec<u8>, Option<BTreeSet<NodeId>>);

fn fixture(release: &str, name: &str) -> Vec<u8> {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or(env!("CARGO_MANIFEST_DIR").into());
    let path = Path::new(&package).join("../../tests/fixtures").join(release).join(name);
    std::fs::read(&path).unwrap_or_else(|error| panic!("read {}: {error}", path.display()))
}

/// The state hash after `log`, and a checksum of the results of all its entries.
fn digest(log: &[Entry]) -> Result<String, Box<dyn std::error::Error>> {
    let mut tables = MemoryTables::default();
    let mut hash = StateHash::default();
    let mut results = 0;
    let mut machine = Machine::load(&tables)?;
    for (leader, proposal, members) in log {
        let mut batch = machine.batch(&tables);
        let applied = batch.apply(*leader, &Proposal::decode(proposal)?)?;
        results = crc32c::crc32c_append(results, &postcard::to_stdvec(&applied)?);
        if let Some(members) = members {
            batch.note_membership(members)?;
        }
        let overwritten = batch.hash();
        let changes = batch.finish();
        hash.follow(&tables, overwritten, &changes)?;
        tables.write(changes);
    }
    Ok(format!("rows={:016x} written={:016x} results={results:08x}", hash.rows, hash.written))
}

#[test]
fn the_logs_of_each_release_give_the_state_hash_and_results_that_it_got() {
    for (release, count) in [
        ("7091c85", 16),
        ("eb45051", 24),
        ("21fffc84", 12),
        ("fbbdfd7f", 12),
        ("295b785a", 12),
        ("4d293e7d", 16),
    ] {
        let logs: Vec<Vec<Entry>> = postcard::from_bytes(&fixture(release, "logs.postcard")).unwrap();
        let digests: Vec<String> = logs.iter().map(|log| digest(log).unwrap()).collect();
        let expected = String::from_utf8(fixture(release, "logs.digests")).unwrap();
        assert_eq!(digests, expected.lines().collect::<Vec<_>>(), "{release}");
        assert_eq!(digests.len(), count);
    }
}
