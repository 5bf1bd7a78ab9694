//! `kubectl holdfast backup`: writes a backup to a local file, or to a PVC through a `HoldfastBackup`.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::{Duration, Instant};

use holdfast_api::client::Backup;
use holdfast_api::draft::Draft;
use holdfast_api::query::{Consistency, SnapshotQuery};
use holdfast_api::terminal::{facts, printable};
use holdfast_backup::{Encoder, Recipients};
use holdfast_crds::backup::BackupPhase;
use holdfast_crds::{HoldfastBackup, HoldfastBackupSpec};
use kube::api::{ObjectMeta, PostParams};
use kube::{Api, ResourceExt};
use serde::Serialize;
use sha2::{Digest, Sha256};

use crate::exit::ExitReason;
use crate::plugin::command_line::{BackupEncryptionArgs, Destination};
use crate::plugin::error::PluginError;
use crate::plugin::output::{self, OutputFormat};
use crate::plugin::target::KubeTarget;

/// Polling interval of a `HoldfastBackup`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for the operator to pick up a `HoldfastBackup`. No operator may be running.
const PICKUP_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the command.
pub(super) async fn run(
    target: &KubeTarget,
    cluster: Option<&str>,
    destination: Destination,
    encryption: BackupEncryptionArgs,
    format: OutputFormat,
) -> Result<(), PluginError> {
    let recipients = Recipients::parse(&encryption.recipient)
        .map_err(|error| PluginError::new(error.exit, error.reason))?;
    let cluster = target.cluster_name(cluster).await?;
    let is_undecided = encryption.recipient.is_empty() && !encryption.plaintext;
    if is_undecided && target.cluster(Some(&cluster)).await?.spec.encryption.is_some() {
        return Err(PluginError::with_advice(
            ExitReason::Refused,
            &format!("back up cluster {cluster}"),
            "it encrypts its data, but the backup would be plaintext",
            "encrypt the backup with --recipient, or add --plaintext",
        ));
    }
    match destination {
        Destination::File { path, is_replaced, is_stale } => {
            let draft = Draft::begin(&path, is_replaced).map_err(|error| not_written(&path, &error))?;
            let written =
                into_file(target, &cluster, draft, Encoder::new(recipients), &path, is_stale).await?;
            output::print_result(format, &written, DownloadedBackup::text)
        }
        Destination::Claim(claim) => {
            let backup = into_volume(target, &cluster, claim, encryption).await?;
            output::print_result(format, &backup, volume_text)
        }
    }
}

/// A backup that was written to a local file.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct DownloadedBackup {
    file: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
    bytes: u64,
    /// As `sha256sum` prints it.
    sha256: String,
}

impl DownloadedBackup {
    fn text(&self) -> String {
        let Self { file, cluster_id, revision, bytes, sha256 } = self;
        facts(&[
            ("file", file.clone()),
            ("cluster", cluster_id.clone().unwrap_or_else(|| "?".to_owned())),
            ("revision", revision.map_or_else(|| "?".to_owned(), |revision| revision.to_string())),
            ("size", format!("{bytes} bytes")),
            ("sha256", sha256.clone()),
        ])
    }
}

async fn into_file(
    target: &KubeTarget,
    cluster: &str,
    mut draft: Draft,
    mut encoder: Encoder,
    path: &Path,
    is_stale: bool,
) -> Result<DownloadedBackup, PluginError> {
    let what = format!("back up cluster {cluster}");
    let members = target.connect(cluster).await?;
    let query = SnapshotQuery { consistency: is_stale.then_some(Consistency::Stale) };
    let answer = members.client.back_up(&query).await.map_err(|error| members.failed(&what, &error))?;
    let mut backup: Backup = answer.value;
    let mut bytes = 0_u64;
    let mut hash = Sha256::new();
    let mut store = |encoded: &[u8]| {
        hash.update(encoded);
        draft.write(encoded).map(|()| encoded.len() as u64).map_err(|error| not_written(path, &error))
    };
    loop {
        let chunk = backup.chunk().await.map_err(|error| {
            let why = format!("the download failed after {bytes} bytes: {error}");
            PluginError::with_advice(
                ExitReason::Unavailable,
                &what,
                &why,
                "retry the command; the partial download is not a usable backup",
            )
        })?;
        // The stream ends without an error only if the backup is complete.
        let Some(chunk) = chunk else { break };
        bytes += store(&encoder.push(&chunk))?;
    }
    bytes += store(&encoder.finish())?;
    draft.keep().map_err(|error| not_written(path, &error))?;
    Ok(DownloadedBackup {
        file: path.display().to_string(),
        cluster_id: answer.cluster_id,
        revision: answer.revision,
        bytes,
        sha256: hex::encode(hash.finalize()),
    })
}

fn not_written(path: &Path, error: &io::Error) -> PluginError {
    let exit =
        if error.kind() == ErrorKind::AlreadyExists { ExitReason::Conflict } else { ExitReason::Refused };
    PluginError::new(exit, format!("cannot write {}: {error}", path.display()))
}

/// Creates a `HoldfastBackup` and waits until it has finished.
async fn into_volume(
    target: &KubeTarget,
    cluster: &str,
    claim: String,
    encryption: BackupEncryptionArgs,
) -> Result<HoldfastBackup, PluginError> {
    let backups: Api<HoldfastBackup> = Api::namespaced(target.kube.clone(), &target.namespace);
    let what = format!("back up cluster {cluster} to PVC {claim}");
    let failed =
        |error: kube::Error| PluginError::of_kubernetes(&what, "create and get holdfastbackups", &error);
    let made = backups
        .create(&PostParams::default(), &resource(cluster, &claim, encryption))
        .await
        .map_err(failed)?;
    let name = made.name_any();
    output::note(&format!(
        "holdfastbackup.holdfast.dev/{name} created; the backup continues if you interrupt this command"
    ));
    let started = Instant::now();
    let mut printed = String::new();
    loop {
        let backup = backups.get(&name).await.map_err(failed)?;
        match progress(&backup) {
            BackupProgress::Completed => return Ok(backup),
            BackupProgress::Failed(why) => {
                return Err(PluginError::new(ExitReason::Refused, format!("cannot {what}: {why}")));
            }
            BackupProgress::NotReconciled if started.elapsed() >= PICKUP_TIMEOUT => {
                let next =
                    format!("check that the operator is running; it will then process holdfastbackup/{name}");
                let why = "the operator has not picked up the HoldfastBackup";
                return Err(PluginError::with_advice(ExitReason::Unavailable, &what, why, &next));
            }
            BackupProgress::NotReconciled => {}
            BackupProgress::Waiting(why) => {
                if why != printed {
                    output::note(&why);
                    printed = why;
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Builds the `HoldfastBackup`, with the CRD's defaults for all other fields.
fn resource(cluster: &str, claim: &str, encryption: BackupEncryptionArgs) -> HoldfastBackup {
    let spec = HoldfastBackupSpec {
        cluster_ref: cluster.to_owned(),
        claim_name: claim.to_owned(),
        recipients: encryption.recipient,
        plaintext: encryption.plaintext,
        ..HoldfastBackupSpec::default()
    };
    let generate_name = Some(format!("{cluster}-"));
    HoldfastBackup { metadata: ObjectMeta { generate_name, ..ObjectMeta::default() }, spec, status: None }
}

/// Progress of a `HoldfastBackup`.
#[derive(Debug, PartialEq, Eq)]
enum BackupProgress {
    /// The operator has not written its status yet.
    NotReconciled,
    /// It is pending or running. Holds the operator's message.
    Waiting(String),
    Completed,
    /// It has failed. Holds the cause.
    Failed(String),
}

fn progress(backup: &HoldfastBackup) -> BackupProgress {
    let Some(status) = &backup.status else { return BackupProgress::NotReconciled };
    let ready = status.conditions.iter().find(|condition| condition.type_ == "Ready");
    let message = ready.map(|condition| condition.message.as_str()).filter(|message| !message.is_empty());
    let message_or = |otherwise: &str| printable(message.unwrap_or(otherwise));
    match status.phase {
        BackupPhase::Pending if status.observed_generation.is_none() && ready.is_none() => {
            BackupProgress::NotReconciled
        }
        BackupPhase::Pending => BackupProgress::Waiting(message_or("the backup is pending")),
        BackupPhase::Running => BackupProgress::Waiting(message_or("the backup is being written")),
        BackupPhase::Completed => BackupProgress::Completed,
        BackupPhase::Failed => BackupProgress::Failed(message_or("the operator reported no reason")),
    }
}

fn volume_text(backup: &HoldfastBackup) -> String {
    let status = backup.status.clone().unwrap_or_default();
    let number = |number: Option<i64>| number.map_or_else(|| "?".to_owned(), |number| number.to_string());
    facts(&[
        ("backup", backup.name_any()),
        ("pvc", backup.spec.claim_name.clone()),
        ("file", status.file.unwrap_or_else(|| "?".to_owned())),
        ("revision", number(status.revision)),
        ("size", format!("{} bytes", number(status.bytes))),
    ])
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{BackupProgress, DownloadedBackup, HoldfastBackup, progress, resource, volume_text};

    fn backup(status: Value) -> HoldfastBackup {
        let mut backup = resource("prod", "backups", Default::default());
        backup.metadata.name = Some("prod-x7k2p".to_owned());
        backup.status = serde_json::from_value(status).unwrap();
        backup
    }

    #[test]
    fn a_backup_resource_has_a_generated_name_and_the_default_deadline() {
        let made = serde_json::to_value(resource("prod", "backups", Default::default())).unwrap();
        assert_eq!(made["metadata"], json!({"generateName": "prod-"}));
        assert_eq!(
            made["spec"],
            json!({"clusterRef": "prod", "claimName": "backups", "deadlineSeconds": 3600})
        );
    }

    #[test]
    fn the_progress_follows_the_phase_and_the_ready_condition() {
        let ready = |message: &str| {
            json!([{
                "type": "Ready", "status": "False", "reason": "x", "message": message,
                "lastTransitionTime": "2026-03-01T12:00:00Z",
            }])
        };
        let pending =
            json!({"phase": "Pending", "conditions": ready("another backup is written to that claim")});
        let failed = json!({"phase": "Failed", "conditions": ready("the volume is full")});
        for (status, expected) in [
            (Value::Null, BackupProgress::NotReconciled),
            (json!({}), BackupProgress::NotReconciled),
            (pending, BackupProgress::Waiting("another backup is written to that claim".to_owned())),
            (json!({"phase": "Running"}), BackupProgress::Waiting("the backup is being written".to_owned())),
            (json!({"phase": "Completed"}), BackupProgress::Completed),
            (failed, BackupProgress::Failed("the volume is full".to_owned())),
        ] {
            assert_eq!(progress(&backup(status.clone())), expected, "{status}");
        }
    }

    #[test]
    fn a_finished_backup_is_summarized() {
        let done = json!({"phase": "Completed", "file": "7f3a-812", "revision": 812, "bytes": 90_000});
        assert_eq!(
            volume_text(&backup(done)),
            "\
backup    prod-x7k2p
pvc       backups
file      7f3a-812
revision  812
size      90000 bytes
"
        );
        let written = DownloadedBackup {
            file: "nightly.backup".to_owned(),
            cluster_id: Some("7f3a".to_owned()),
            revision: Some(812),
            bytes: 90_000,
            sha256: "0badc0de".to_owned(),
        };
        assert_eq!(
            written.text(),
            "\
file      nightly.backup
cluster   7f3a
revision  812
size      90000 bytes
sha256    0badc0de
"
        );
    }
}
