//! Decides what a schedule does next, as a pure function of the schedule, its backups and the time.
//!
//! A backup is due if a scheduled time has passed since the last success. Its name is derived from the latest such
//! time. So missed times result in one backup, no time results in two, and deleting a failed backup retries it.

use holdfast_backup::{Location, Recipients};
use holdfast_crds::backup::{BackupPhase, S3Location};
use holdfast_crds::backup_schedule::LastBackup;
use holdfast_crds::{
    HoldfastBackup, HoldfastBackupSchedule, HoldfastBackupScheduleStatus, HoldfastBackupSpec,
};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{Resource, ResourceExt};

use crate::backup::decide::{RETENTION_FAILED, STORE_REASONS};
use crate::backup::schedule::cron::Timetable;
use crate::backup::schedule::protection::{ENCRYPTED, Protection};
use crate::backup::status::READY;
use crate::backup::store::folder;
use crate::condition::{ConditionStatus, ConditionValue, set_condition, set_stalled};

/// Label of a schedule's backups: the name of the schedule.
pub(super) const LABEL_SCHEDULE: &str = "holdfast.dev/backup-schedule";

/// The most completed and failed `HoldfastBackup` resources that a schedule keeps. Deleting one leaves its object.
const COMPLETED_MAX: usize = 10;
const FAILED_MAX: usize = 3;

/// The result of planning. The status must be written first: it records a success before its backup is deleted.
#[derive(Debug)]
pub(super) struct SchedulePlan {
    pub(super) status: HoldfastBackupScheduleStatus,
    /// The first scheduled time that no successful backup has followed, if it has passed.
    pub(super) overdue_since: Option<Timestamp>,
    /// The names of the backups to delete.
    pub(super) delete: Vec<String>,
    pub(super) create: Option<HoldfastBackup>,
}

/// Plans one reconcile. `backups` are those that the schedule owns, and `now` is in whole seconds.
pub(super) fn plan(
    schedule: &HoldfastBackupSchedule,
    mut backups: Vec<HoldfastBackup>,
    protection: Protection,
    now: Timestamp,
) -> SchedulePlan {
    let spec = &schedule.spec;
    let generation = schedule.metadata.generation;
    let wanted = backup_spec(schedule, protection);
    backups.sort_by_key(|backup| std::cmp::Reverse((backup.creation_timestamp(), backup.name_any())));
    let mut status = schedule.status.clone().unwrap_or_default();
    let successes = status.last_backup.take().into_iter().chain(backups.iter().filter_map(success));
    status.last_backup = successes.max_by_key(|backup| backup.started.0);
    status.observed_generation = generation;
    status.next_schedule_time = None;
    let mut plan =
        SchedulePlan { status, overdue_since: None, delete: history_excess(&backups, &wanted), create: None };

    let timetable = validate(schedule, &wanted, protection, now);
    let ready = match &timetable {
        Err(why) => condition(ConditionStatus::False, "InvalidSpec", why),
        Ok(_) if spec.suspend => condition(ConditionStatus::True, "Suspended", "no new backup starts"),
        Ok(timetable) => {
            plan.status.next_schedule_time = timetable.after(now).map(Time);
            let since = plan.status.last_backup.as_ref().map(|backup| backup.started.clone());
            let since = since.or_else(|| schedule.creation_timestamp()).map_or(now, |time| time.0);
            plan.overdue_since = timetable.after(since).filter(|first| *first <= now);
            let due =
                plan.overdue_since.map(|first| timetable.until(now).map_or(first, |last| last.max(first)));
            // A changed spec may be the remedy, so it does not wait behind a backup that is stuck or has failed.
            let outdated = backups.first().filter(|last| {
                last.spec != wanted && phase(last) != BackupPhase::Completed && problem(last).is_some()
            });
            plan.delete.extend(outdated.map(ResourceExt::name_any));
            let is_idle = backups
                .iter()
                .all(|backup| matches!(phase(backup), BackupPhase::Completed | BackupPhase::Failed));
            plan.create = due.filter(|_| is_idle).map(|time| backup(schedule, wanted, time));
            plan.create.take_if(|new| backups.iter().any(|old| old.name_any() == new.name_any()));
            health(&plan.status, &backups)
        }
    };
    set_stalled(&mut plan.status.conditions, timetable.is_err().then(|| ready.clone()), generation, now);
    set_condition(&mut plan.status.conditions, READY, ready, generation, now);
    set_condition(&mut plan.status.conditions, ENCRYPTED, protection.condition(), generation, now);
    plan
}

fn validate(
    schedule: &HoldfastBackupSchedule,
    wanted: &HoldfastBackupSpec,
    protection: Protection,
    now: Timestamp,
) -> Result<Timetable, String> {
    let timetable = Timetable::parse(&schedule.spec.schedule, schedule.spec.time_zone.as_deref())?;
    timetable.after(now).ok_or("spec.schedule matches no date")?;
    Location::parse(&folder(&schedule.spec.s3.url)).map_err(|error| format!("spec.s3.url: {error}"))?;
    Recipients::parse(&wanted.recipients).map_err(|error| format!("spec.recipients: {error}"))?;
    if protection == Protection::Missing {
        let why =
            "spec.recipients is empty, but the cluster encrypts its data; set it, or spec.plaintext: true";
        return Err(why.to_owned());
    }
    Ok(timetable)
}

/// Returns the spec of the schedule's backups. Each schedule has its own folder, so that its retention does not
/// delete the backups of another.
fn backup_spec(schedule: &HoldfastBackupSchedule, protection: Protection) -> HoldfastBackupSpec {
    let spec = schedule.spec.clone();
    let url = format!("{}{}/", folder(&spec.s3.url), schedule.name_any());
    HoldfastBackupSpec {
        stale_slot: None,
        cluster_ref: spec.cluster_ref,
        claim_name: String::new(),
        s3: Some(S3Location { url, ..spec.s3 }),
        recipients: spec.recipients,
        plaintext: protection.allows_plaintext(),
        retention: spec.retention,
        deadline_seconds: spec.deadline_seconds,
    }
}

fn backup(schedule: &HoldfastBackupSchedule, spec: HoldfastBackupSpec, time: Timestamp) -> HoldfastBackup {
    let mut backup =
        HoldfastBackup::new(&format!("{}-{}", schedule.name_any(), time.strftime("%Y%m%d-%H%M%S")), spec);
    backup.metadata.namespace = schedule.namespace();
    backup.metadata.owner_references = schedule.controller_owner_ref(&()).map(|owner| vec![owner]);
    backup.labels_mut().insert(LABEL_SCHEDULE.to_owned(), schedule.name_any());
    backup
}

/// Returns the ended backups beyond the history limits, and those whose objects retention has deleted.
fn history_excess(newest_first: &[HoldfastBackup], spec: &HoldfastBackupSpec) -> Vec<String> {
    let kept = spec.retention.and_then(|retention| usize::try_from(retention.keep).ok());
    let beyond = |ended, count| newest_first.iter().filter(move |backup| phase(backup) == ended).skip(count);
    let completed = beyond(BackupPhase::Completed, kept.unwrap_or(COMPLETED_MAX).clamp(1, COMPLETED_MAX));
    completed.chain(beyond(BackupPhase::Failed, FAILED_MAX)).map(ResourceExt::name_any).collect()
}

/// Returns the `Ready` condition of an active schedule. A failure stands until a later backup succeeds, even if its
/// `HoldfastBackup` is deleted.
fn health(status: &HoldfastBackupScheduleStatus, newest_first: &[HoldfastBackup]) -> ConditionValue {
    let earlier = status
        .conditions
        .iter()
        .find(|one| one.type_ == READY && one.status == "False" && one.reason != "InvalidSpec");
    let healthy = || condition(ConditionStatus::True, "Scheduled", "backups are taken on schedule");
    let Some(last) = newest_first
        .iter()
        .find(|backup| phase(backup) == BackupPhase::Completed || problem(backup).is_some())
    else {
        return earlier
            .map_or_else(healthy, |one| condition(ConditionStatus::False, &one.reason, &one.message));
    };
    let ended = last.status.as_ref().and_then(|status| status.ended.as_ref());
    match (problem(last), earlier.filter(|one| ended.is_some_and(|ended| *ended < one.last_transition_time)))
    {
        (Some((reason, cause)), _) => condition(
            ConditionStatus::False,
            reason,
            &format!("backup {}: {}", last.name_any(), cause.message),
        ),
        (None, Some(one)) => condition(ConditionStatus::False, &one.reason, &one.message),
        (None, None) => healthy(),
    }
}

/// Returns the schedule's reason for a backup that has a problem, and the backup's own condition.
fn problem(backup: &HoldfastBackup) -> Option<(&str, &Condition)> {
    let conditions = &backup.status.as_ref()?.conditions;
    let ready = conditions.iter().find(|one| one.type_ == READY)?;
    // A pod that is merely slow to start is not stalled.
    let is_blocked =
        backup.status.as_ref()?.started.is_none() || conditions.iter().any(|one| one.type_ == "Stalled");
    let reason = match phase(backup) {
        _ if ready.reason == RETENTION_FAILED
            || STORE_REASONS.iter().any(|(reason, _)| ready.reason == *reason) =>
        {
            &ready.reason
        }
        BackupPhase::Failed => "BackupFailed",
        BackupPhase::Pending if is_blocked => "BackupBlocked",
        BackupPhase::Pending | BackupPhase::Running | BackupPhase::Completed => return None,
    };
    Some((reason, ready))
}

fn success(backup: &HoldfastBackup) -> Option<LastBackup> {
    let status = backup.status.clone().filter(|status| status.phase == BackupPhase::Completed)?;
    Some(LastBackup { url: status.file?, sha256: status.sha256?, started: status.started? })
}

fn phase(backup: &HoldfastBackup) -> BackupPhase {
    backup.status.as_ref().map(|status| status.phase).unwrap_or_default()
}

fn condition(status: ConditionStatus, reason: &str, message: &str) -> ConditionValue {
    ConditionValue { status, reason: reason.to_owned().into(), message: message.to_owned() }
}
