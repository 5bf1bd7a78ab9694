//! The command that a backup Job runs.
//!
//! It calls `holdfast backup`, which verifies the stream, writes it to a `.partial` file, reads it back from
//! the disk and only then renames it. This module gives the file its final name and reports the result.
//!
//! ```text
//!   next-backup.partial ─▶ next-backup ─▶ .last-backup.json ─▶ <cluster id>-<revision> ─▶ termination message
//!   being streamed         verified       result recorded      final name
//! ```
//!
//! A repeated run for the same backup reports the existing file. The next run overwrites anything else that an
//! interrupted run left behind.
//!
//! In a bucket, `holdfast backup` names the object and deletes old ones itself, and a repeated run takes a new backup.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use anyhow::{Context, bail};
use clap::Parser;
use holdfast_api::draft::Draft;
use serde::{Deserialize, Serialize};

use crate::backup::decide::{BackupFailure, BackupReport};
use crate::controller::truncate;
use crate::exit::write_termination_message;

/// Limit of the error text, so that the whole termination message fits.
const ERROR_BYTES_MAX: usize = 2_000;

/// File name of a backup until its revision is known.
const DRAFT: &str = "next-backup";
/// The file that records the result of the volume's latest backup.
const RECORD: &str = ".last-backup.json";

/// Back up the cluster at HOLDFAST_ENDPOINT to a directory or a bucket, and report the result in the termination message
#[derive(Debug, Default, Parser)]
#[command(name = "take-backup", bin_name = "holdfast-operator take-backup", no_binary_name = true)]
struct TakeArgs {
    /// Backup id; if the directory's latest backup has this id, it is reported instead of taken again
    #[arg(long)]
    id: String,
    /// Directory to write the backup to
    #[arg(long, value_name = "PATH", default_value = "/backup")]
    folder: PathBuf,
    /// Folder of a bucket to write the backup to, instead of a directory
    #[arg(long, conflicts_with = "folder")]
    url: Option<String>,
    /// age public key to encrypt the backup to; may be repeated
    #[arg(long, value_name = "KEY")]
    recipient: Vec<String>,
    /// Write the backup unencrypted, although the cluster encrypts its data
    #[arg(long)]
    plaintext: bool,
    /// Number of the cluster's backups to keep in the bucket's folder
    #[arg(long, value_name = "N", requires = "url")]
    keep: Option<u32>,
    /// Back up the member's own data, without a quorum
    #[arg(long)]
    stale: bool,
}

/// The JSON output of `holdfast backup`.
#[derive(Debug, Default, Deserialize)]
struct BackupOutput {
    cluster_id: String,
    revision: u64,
    size: u64,
    sha256: String,
    url: Option<String>,
    /// The error that followed a successful backup.
    #[serde(skip)]
    retention_error: Option<String>,
}

/// The content of the record file.
#[derive(Debug, Serialize, Deserialize)]
struct BackupRecord {
    id: String,
    report: BackupReport,
}

/// Runs `take-backup` with the arguments that follow it.
#[must_use]
pub fn main(arguments: Vec<OsString>) -> ExitCode {
    let args = match TakeArgs::try_parse_from(arguments) {
        Ok(args) => args,
        Err(error) => {
            // Standard output may be closed, and then the error cannot be reported.
            let _ = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        }
    };
    match take(&args, |destination| back_up(&args, destination)) {
        Ok(report) => {
            write_termination_message(&report);
            ExitCode::SUCCESS
        }
        Err(error) => {
            let error = truncate(&format!("{error:#}"), ERROR_BYTES_MAX).to_owned();
            write_termination_message(&BackupFailure { error });
            ExitCode::FAILURE
        }
    }
}

/// Takes a backup unless it exists already.
fn take(
    args: &TakeArgs,
    back_up: impl FnOnce(&Path) -> anyhow::Result<BackupOutput>,
) -> anyhow::Result<BackupReport> {
    let TakeArgs { id, folder, url, recipient, .. } = args;
    if let Some(url) = url {
        let BackupOutput { cluster_id, revision, size: bytes, sha256, url, retention_error } =
            back_up(Path::new(url))?;
        let file = url.context("holdfast backup did not print the URL of the backup")?;
        return Ok(BackupReport { file, revision, bytes, cluster_id, sha256: Some(sha256), retention_error });
    }
    if let Some(report) = earlier(folder, id) {
        return Ok(report);
    }
    let draft = folder.join(DRAFT);
    let BackupOutput { cluster_id, revision, size: bytes, sha256, .. } = back_up(&draft)?;
    // An encrypted backup must not replace one of the same revision, which may have other recipients.
    let sha256 = (!recipient.is_empty()).then_some(sha256);
    let suffix = sha256.as_ref().map(|sha256| format!("-{sha256:.8}.age")).unwrap_or_default();
    let file = format!("{cluster_id}-{revision}{suffix}");
    let report = BackupReport { file, revision, bytes, cluster_id, sha256, retention_error: None };
    let file = folder.join(&report.file);
    let record = BackupRecord { id: id.clone(), report };
    // Persist the record before the rename. Otherwise a crash could leave a backup file that cannot be
    // attributed to its `HoldfastBackup`.
    write_record(&folder.join(RECORD), &record).context("write the backup record")?;
    fs::rename(&draft, &file).with_context(|| format!("rename the backup to {}", file.display()))?;
    File::open(folder).and_then(|folder| folder.sync_all()).context("sync the backup directory")?;
    Ok(record.report)
}

/// Returns the result of an earlier run for the same backup, if its file is complete.
fn earlier(folder: &Path, id: &str) -> Option<BackupReport> {
    // A record whose file was never renamed does not count.
    let record: BackupRecord = serde_json::from_slice(&fs::read(folder.join(RECORD)).ok()?).ok()?;
    let size = fs::metadata(folder.join(&record.report.file)).ok()?.len();
    (record.id == id && record.report.bytes == size).then_some(record.report)
}

fn write_record(path: &Path, record: &BackupRecord) -> anyhow::Result<()> {
    let mut draft = Draft::begin(path, true)?;
    draft.write(&serde_json::to_vec(record)?)?;
    Ok(draft.keep()?)
}

/// Runs `holdfast backup`, which reads the endpoint, the CA and the credentials from the environment.
fn back_up(args: &TakeArgs, destination: &Path) -> anyhow::Result<BackupOutput> {
    let mut command = Command::new("holdfast");
    command.args(["backup", "--force", "--output", "json"]).arg(destination).stdin(Stdio::null());
    command.args(args.recipient.iter().map(|key| format!("--recipient={key}")));
    command.args(args.plaintext.then_some("--plaintext"));
    command.args(args.keep.map(|keep| format!("--keep={keep}")));
    command.args(args.stale.then_some("--stale"));
    let output = command.output().context("run holdfast backup")?;
    let printed = serde_json::from_slice(&output.stdout).context("parse the output of holdfast backup");
    if output.status.success() {
        return printed;
    }
    let log = String::from_utf8_lossy(&output.stderr);
    let why = match log.trim() {
        "" => format!("holdfast backup failed with {}", output.status),
        log => log.split_once("error: ").map_or(log, |(_, why)| why).to_owned(),
    };
    // The result is printed once the backup is verified, and old ones are deleted after that.
    let Ok(printed) = printed else { bail!(why) };
    Ok(BackupOutput { retention_error: Some(truncate(&why, ERROR_BYTES_MAX).to_owned()), ..printed })
}

#[cfg(test)]
mod tests {
    use super::{BackupOutput, DRAFT, TakeArgs, take};
    use anyhow::bail;
    use clap::{CommandFactory, Parser};
    use std::fs;
    use std::path::{Path, PathBuf};

    fn output(revision: u64) -> impl FnOnce(&Path) -> anyhow::Result<BackupOutput> {
        move |draft| {
            fs::write(draft, format!("all up to {revision}"))?;
            Ok(BackupOutput {
                cluster_id: "c1".to_owned(),
                revision,
                size: fs::metadata(draft)?.len(),
                sha256: "0123456789".to_owned(),
                ..BackupOutput::default()
            })
        }
    }

    fn args(id: &str, folder: &Path) -> TakeArgs {
        TakeArgs { id: id.to_owned(), folder: folder.to_owned(), ..TakeArgs::default() }
    }

    /// The names of the files in a directory that are not hidden.
    fn visible(folder: &Path) -> Vec<String> {
        let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name());
        let mut names: Vec<String> = entries.map(|name| name.into_string().unwrap()).collect();
        names.retain(|name| !name.starts_with('.'));
        names.sort();
        names
    }

    #[test]
    fn an_existing_backup_is_reported_and_not_taken_again() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        let report = take(&args("monday", folder), output(7)).unwrap();
        assert_eq!((&*report.file, report.revision, report.bytes), ("c1-7", 7, 11));
        assert_eq!(fs::read_to_string(folder.join("c1-7")).unwrap(), "all up to 7");
        let again = take(&args("monday", folder), |_| bail!("it is taken twice")).unwrap();
        assert_eq!(again, report);

        let tuesday = take(&args("tuesday", folder), output(8)).unwrap();
        assert_eq!((&*tuesday.file, visible(folder)), ("c1-8", vec!["c1-7".to_owned(), "c1-8".to_owned()]));
        fs::remove_file(folder.join("c1-8")).unwrap();
        let again = take(&args("tuesday", folder), output(9)).unwrap();
        assert_eq!(again.file, "c1-9", "what is gone is taken anew");
    }

    #[test]
    fn an_encrypted_backup_does_not_replace_one_of_the_same_revision() {
        let folder = tempfile::tempdir().unwrap();
        take(&args("plain", folder.path()), output(7)).unwrap();
        let encrypted = TakeArgs { recipient: vec!["age1a".to_owned()], ..args("encrypted", folder.path()) };
        assert_eq!(take(&encrypted, output(7)).unwrap().sha256.as_deref(), Some("0123456789"));
        assert_eq!(visible(folder.path()), ["c1-7", "c1-7-01234567.age"]);
    }

    #[test]
    fn a_failed_backup_leaves_no_backup_file() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        let error = take(&args("monday", folder), |_| bail!("no leader")).unwrap_err();
        assert_eq!((error.to_string(), visible(folder)), ("no leader".to_owned(), Vec::new()));
        // The leftover of a run that was killed before the final rename is overwritten.
        fs::write(folder.join(DRAFT), "all up to 3").unwrap();
        take(&args("monday", folder), output(7)).unwrap();
        assert_eq!(visible(folder), ["c1-7"]);
    }

    #[test]
    fn the_arguments_of_the_job_are_accepted() {
        TakeArgs::command().debug_assert();
        let given = TakeArgs::try_parse_from(["--id", "monday", "--folder", "/backup"]).unwrap();
        assert_eq!((&*given.id, given.folder), ("monday", PathBuf::from("/backup")));
    }

    #[test]
    fn the_output_of_holdfast_backup_is_parsed() {
        let json = r#"{"format":1,"version":"1.2.3","made_at":"2025-01-01T00:00:00Z","node_id":7,"cluster_id":"c1",
            "history_id":9,"revision":812,"applied_index":900,"term":3,"stale":false,"layout":1,"level":1,
            "rows_about":40,"size":4096,"sha256":"ab"}"#;
        let output: BackupOutput = serde_json::from_str(json).unwrap();
        assert_eq!((&*output.cluster_id, output.revision, output.size), ("c1", 812, 4096));
    }
}
