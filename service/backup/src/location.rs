//! `s3://` URLs, the names of the backups in a folder, and the retention rule.

use std::fmt;

use holdfast_runtime::exit::{ExitReason, Fatal};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use object_store::path::Path;

const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";

/// An object or a folder in a bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    pub(crate) bucket: String,
    pub(crate) path: Path,
    is_folder: bool,
}

impl Location {
    /// Parses `s3://BUCKET/PATH`. It is a folder if the path is empty or ends with a slash.
    ///
    /// # Errors
    /// [`Fatal`], which does not quote the URL, because it may contain credentials.
    pub fn parse(url: &str) -> Result<Self, Fatal> {
        let invalid = |why: &str| Fatal::new(ExitReason::Usage, format!("invalid S3 URL: {why}"));
        let rest = url.strip_prefix("s3://").ok_or_else(|| invalid("expected s3://BUCKET/PATH"))?;
        let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
        let is_name = bucket.starts_with(|c: char| c.is_ascii_alphanumeric())
            && bucket.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
        if !is_name {
            return Err(invalid(
                "expected a bucket name after s3://; set the server and the credentials with AWS_ENDPOINT_URL, \
                 AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            ));
        }
        let path = Path::parse(key).ok().filter(|_| !key.starts_with('/'));
        let path = path
            .ok_or_else(|| invalid("the path has a control character, or an empty, `.` or `..` segment"))?;
        Ok(Self { bucket: bucket.to_owned(), path, is_folder: key.is_empty() || key.ends_with('/') })
    }

    pub const fn is_folder(&self) -> bool {
        self.is_folder
    }

    /// Returns the object at `path` in the same bucket.
    pub(crate) fn object(&self, path: Path) -> Self {
        Self { bucket: self.bucket.clone(), path, is_folder: false }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.is_folder && !self.path.as_ref().is_empty() { "/" } else { "" };
        write!(f, "s3://{}/{}{slash}", self.bucket, self.path)
    }
}

/// The name of a backup in a folder: `<time>-<history id>-<revision>.backup`, and `.age` if it is encrypted.
/// Names sort by time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupName {
    /// The time at which the backup was taken, in whole seconds.
    pub taken: Timestamp,
    /// The history id of its cluster. Unlike a cluster id, it is always random, so no other cluster has it.
    pub history_id: u64,
    /// The revision that it contains.
    pub revision: u64,
    pub is_encrypted: bool,
}

impl BackupName {
    /// Parses a name. Returns `None` unless Holdfast would have written exactly this name.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let plain = text.strip_suffix(".age").unwrap_or(text);
        let (time, rest) = plain.strip_suffix(".backup")?.split_once('-')?;
        let (history_id, revision) = rest.rsplit_once('-')?;
        let name = Self {
            taken: Offset::UTC.to_timestamp(DateTime::strptime(TIME_FORMAT, time).ok()?).ok()?,
            history_id: u64::from_str_radix(history_id, 16).ok()?,
            revision: revision.parse().ok()?,
            is_encrypted: plain != text,
        };
        (name.to_string() == text).then_some(name)
    }

    /// Returns the backups to delete so that `keep` remain, of which `self` is always one.
    ///
    /// Only backups of the same cluster count. Otherwise a cluster that was recreated empty would delete the
    /// backups that are needed to recover. Revisions decide the order, because a node's clock may be wrong.
    pub(crate) fn expired(&self, mut folder: Vec<Self>, keep: usize) -> Vec<Self> {
        folder.retain(|other| other.history_id == self.history_id && other != self);
        folder.sort_by_key(|other| (other.revision, other.taken));
        folder.truncate(folder.len().saturating_sub(keep.saturating_sub(1)));
        // A concurrent run may have finished a newer one, and deleted this one.
        folder.retain(|other| (other.revision, other.taken) < (self.revision, self.taken));
        folder
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { taken, history_id, revision, is_encrypted } = self;
        let suffix = if *is_encrypted { ".age" } else { "" };
        write!(f, "{}-{history_id:014x}-{revision}.backup{suffix}", taken.strftime(TIME_FORMAT))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(second: i64, history_id: u64, revision: u64) -> BackupName {
        let taken = Timestamp::from_second(second).unwrap();
        BackupName { taken, history_id, revision, is_encrypted: true }
    }

    #[test]
    fn urls_are_objects_or_folders() {
        for (url, is_folder) in [("s3://b/", true), ("s3://b/a/größe 1/", true), ("s3://b/a/x%20y", false)]
        {
            let location = Location::parse(url).unwrap();
            assert_eq!((&*location.to_string(), location.is_folder()), (url, is_folder));
        }
        assert!(Location::parse("s3://b").unwrap().is_folder());
        for url in
            ["s3://", "s3:///a", "s3://b//a", "s3://b/a/../c", "s3://b/a\nb", "s3://id:hunter2@b/a", "b/a"]
        {
            assert!(!Location::parse(url).unwrap_err().reason.contains("hunter2"), "{url}");
        }
    }

    #[test]
    fn only_generated_names_are_backups() {
        let text = "19700101T000101Z-000000000000c1-812.backup.age";
        assert_eq!(BackupName::parse(text), Some(name(61, 0xc1, 812)));
        for other in
            ["nightly.backup", &format!("{text}.copy"), &format!("keep-{text}"), &text.replace("812", "0812")]
        {
            assert_eq!(BackupName::parse(other), None, "{other}");
        }
    }

    #[test]
    fn retention_deletes_the_lowest_revisions_of_the_same_cluster() {
        // The clock was wrong for revision 2.
        let folder = vec![name(1, 6, 900), name(30, 7, 3), name(99, 7, 2), name(10, 7, 1), name(40, 7, 3)];
        let expired = |keep| name(40, 7, 3).expired(folder.clone(), keep);
        assert_eq!(expired(1), [name(10, 7, 1), name(99, 7, 2), name(30, 7, 3)]);
        assert_eq!(expired(2), [name(10, 7, 1), name(99, 7, 2)]);
        assert_eq!(expired(4), []);
    }

    #[test]
    fn concurrent_runs_never_delete_the_newest_backup() {
        let folder = vec![name(1, 7, 1), name(2, 7, 2), name(3, 7, 2)];
        for keep in 0..4 {
            let expired: Vec<_> = folder.iter().flat_map(|run| run.expired(folder.clone(), keep)).collect();
            assert!(!expired.contains(&folder[2]), "{keep}");
        }
    }
}
