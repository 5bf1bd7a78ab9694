//! The rows of the state: their keys, their encoding and their hash.

pub(super) mod key;
pub(super) mod overlay;
pub(super) mod record;
pub(super) mod state_hash;
pub(super) mod table;
