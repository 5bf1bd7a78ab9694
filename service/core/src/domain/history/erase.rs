//! Erases the past values of keys from the two tables that have values: the versions, and the idempotency records of
//! transactions that read them.

use serde::{Deserialize, Serialize};

use crate::domain::entry::Entry;
use crate::domain::history::trim::Trimmed;
use crate::domain::keys::compaction::RevisionKey;
use crate::domain::replay::Replay;
use crate::domain::tables::key::{self, KeyRange, KeyReader};
use crate::domain::versions::VersionCursor;
use crate::domain::{
    ConfigItem, Fault, KeySpan, Outcome, Rejection, Success, Table, Tables, TxnResult, tables::record,
};
use crate::limits::{ERASE_KEYS_MAX, ERASE_RECORDS_MAX, TRIM_BYTES_MAX};
use crate::{ConfigKey, NamespaceName, Revision};

/// The idempotency records that are in memory at a time.
const RECORDS_PER_READ: usize = 200;

/// One step of an erasure. Current values stay.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erase {
    pub namespace: NamespaceName,
    pub span: KeySpan,
    /// [`Erased::next`] of the previous step.
    pub from: Option<EraseCursor>,
}

/// The position at which an erasure continues.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EraseCursor {
    /// At the versions of this key.
    Key(ConfigKey),
    /// At the idempotency record with this row key.
    Record(Vec<u8>),
}

/// The result of one step.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erased {
    /// The number of erased versions.
    pub versions: u64,
    /// The number of keys that still have a current value.
    pub existing: u64,
    /// `None` once the erasure is complete.
    pub next: Option<EraseCursor>,
}

impl<T: Tables> Entry<'_, '_, T> {
    pub(super) fn erase(&mut self, erase: &Erase) -> Result<Success, Fault> {
        let (mut erased, first_record) = match &erase.from {
            None => (self.erase_versions(erase, None)?, Vec::new()),
            Some(EraseCursor::Key(from)) => (self.erase_versions(erase, Some(from))?, Vec::new()),
            Some(EraseCursor::Record(from)) => (Erased::default(), from.clone()),
        };
        if erased.next.is_none() {
            erased.next = self.erase_responses(erase, first_record)?.map(EraseCursor::Record);
        }
        // Also if it found nothing: the files may still have a value that retention has deleted.
        if erased.next.is_none() {
            let mut cluster = self.view().cluster_history()?;
            cluster.erasures += 1;
            self.rows.put(Table::Retention, key::CLUSTER_HISTORY.to_vec(), &cluster);
        }
        Ok(Success::Erased(erased))
    }

    fn erase_versions(&mut self, erase: &Erase, from: Option<&ConfigKey>) -> Result<Erased, Fault> {
        let Erase { namespace, span, from: _ } = erase;
        let first = from.map(|from| key::config(namespace, from)).unwrap_or_default();
        let mut cursor = VersionCursor::new(span.rows(namespace).not_before(&first));
        let mut erased = Erased::default();
        let mut trimmed = Trimmed::default();
        let mut read_bytes = 0;
        for keys in 0.. {
            let Some(key) = cursor.next_key(&self.view())? else { break };
            let all = RevisionKey { revision: Revision::MAX, namespace: namespace.clone(), key: key.clone() };
            if keys == ERASE_KEYS_MAX
                || read_bytes >= TRIM_BYTES_MAX
                || self.trim_key(all, None, 1, &mut trimmed)?
            {
                erased.next = Some(EraseCursor::Key(key));
                break;
            }
            if let Some(head) = self.config_head(namespace, &key)? {
                erased.existing += 1;
                read_bytes += head.value_bytes;
            }
        }
        self.raise_compacted(namespace, &trimmed)?;
        Ok(Erased { versions: trimmed.versions, ..erased })
    }

    /// Replaces the stored responses that have a past value. Returns the row at which to continue.
    fn erase_responses(&mut self, erase: &Erase, from: Vec<u8>) -> Result<Option<Vec<u8>>, Fault> {
        let mut range = KeyRange::at_or_after(from);
        let mut records = 0;
        let mut bytes = 0;
        loop {
            let rows = record::rows(self.rows, Table::Replay, &range, RECORDS_PER_READ)?;
            let Some((last, _)) = rows.last() else { return Ok(None) };
            range = range.after(last.clone());
            for (row, value) in rows {
                if records == ERASE_RECORDS_MAX || bytes >= TRIM_BYTES_MAX {
                    return Ok(Some(row));
                }
                records += 1;
                bytes += value.len() as u64;
                let mut stored: Replay = record::open(Table::Replay, &row, &value)?;
                if let Some(response) = &mut stored.answer
                    && self.has_past_value(erase, response)?
                {
                    // It keeps its length, which several counters include. The decoder ignores the padding.
                    response.fill(0);
                    postcard::to_slice(&Outcome::Err(Rejection::ReplayAnswerNotKept), response)
                        .expect("an item is longer than a rejection");
                    // The record stays, so that a retry does not run again. It is deleted first because the state hash
                    // requires that rows of this table are written only while absent.
                    self.rows.delete(Table::Replay, row.clone());
                    self.rows.put(Table::Replay, row, &stored);
                }
            }
        }
    }

    fn has_past_value(
        &self,
        Erase { namespace, span, from: _ }: &Erase,
        response: &[u8],
    ) -> Result<bool, Fault> {
        let Ok(Outcome::Ok(Success::Txn { results, .. })) = postcard::from_bytes(response) else {
            return Ok(false);
        };
        for result in results {
            let TxnResult::Got { item: Some(ConfigItem { key, mod_revision, .. }), .. } = result else {
                continue;
            };
            if !span.contains(key.as_bytes())
                || self.config_head(namespace, &key)?.is_some_and(|head| head.mod_revision == mod_revision)
            {
                continue;
            }
            // A response does not name its namespace. It is spared if its revision is known to be of another one.
            let changes = KeyRange::prefix(key::revision_prefix(mod_revision));
            let mut rows = record::rows(self.rows, Table::ConfigChange, &changes, 1)?;
            if rows.is_empty() {
                rows = record::rows(self.rows, Table::VersionLog, &changes, 1)?;
            }
            let Some((row, _)) = rows.pop() else {
                return Ok(true);
            };
            let mut reader = KeyReader::new(Table::ConfigChange, &row);
            reader.revision()?;
            if reader.namespace()? == *namespace {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
