//! Runs a schedule against simulated backups and a simulated clock.

use holdfast_crds::{HoldfastBackup, HoldfastBackupSchedule};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;
use serde_json::{Value, from_value, json};

use super::plan::plan;
use super::protection::{ENCRYPTED, INHERITED, Protection};
use crate::backup::decide::{BackupReason, BackupReport};
use crate::backup::status;
use crate::condition::reason_of;
use crate::metrics::OperatorMetrics;

struct Simulation {
    schedule: HoldfastBackupSchedule,
    backups: Vec<HoldfastBackup>,
    cluster_encrypts: Option<bool>,
    now: Timestamp,
    metrics: OperatorMetrics,
}

impl Simulation {
    /// Creates an hourly schedule at half past midnight, with `changes` to its spec.
    fn new(changes: &Value) -> Self {
        let now: Timestamp = "2026-03-27T00:30:00Z".parse().unwrap();
        let mut spec = json!({"clusterRef": "prod", "schedule": "@hourly", "s3": {"url": "s3://b/prod"}});
        spec.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let metadata =
            json!({"name": "s", "namespace": "apps", "uid": "u", "creationTimestamp": now.to_string()});
        let schedule = from_value(json!({"metadata": metadata, "spec": spec})).unwrap();
        Self {
            schedule,
            backups: Vec::new(),
            cluster_encrypts: Some(false),
            now,
            metrics: OperatorMetrics::new(),
        }
    }

    /// Advances the clock, reconciles until nothing changes, and returns the names of the backups that started.
    fn after(&mut self, minutes: i64) -> Vec<String> {
        self.now += SignedDuration::from_mins(minutes);
        let mut started = Vec::new();
        loop {
            let protection = Protection::of(&self.schedule, self.cluster_encrypts);
            let plan = plan(&self.schedule, self.backups.clone(), protection, self.now);
            self.metrics.schedules.record(&self.schedule, &plan.status, plan.overdue_since);
            self.schedule.status = Some(plan.status);
            if plan.create.is_none() && plan.delete.is_empty() {
                return started;
            }
            self.backups.retain(|backup| !plan.delete.contains(&backup.name_any()));
            if let Some(mut backup) = plan.create {
                backup.metadata.creation_timestamp = Some(Time(self.now));
                backup.status = Some(status::running(&backup, self.now));
                started.push(backup.name_any());
                self.backups.push(backup);
            }
        }
    }

    fn complete(&mut self, retention_error: Option<&str>) {
        let report = json!({
            "file": "s3://b/x", "revision": 1, "bytes": 1, "cluster_id": "c", "sha256": "ab", "retention_error": retention_error,
        });
        let report: BackupReport = from_value(report).unwrap();
        let last = self.backups.last_mut().unwrap();
        last.status = Some(status::completed(last, report, self.now));
    }

    fn fail(&mut self, reason: &'static str) {
        let last = self.backups.last_mut().unwrap();
        last.status =
            Some(status::failed(last, BackupReason { reason, message: "why".to_owned() }, self.now));
    }

    fn ready(&self) -> String {
        let conditions = &self.schedule.status.as_ref().unwrap().conditions;
        let ready = conditions.iter().find(|one| one.type_ == "Ready").unwrap();
        format!("{} {}: {}", ready.status, ready.reason, ready.message)
    }

    /// Creates a schedule with the status that an operator before 0.5.0 gave it.
    fn upgraded(cluster_encrypts: Option<bool>) -> Self {
        let mut run = Self::new(&json!({}));
        run.run(1);
        run.schedule.status.as_mut().unwrap().conditions.retain(|one| one.type_ != ENCRYPTED);
        Self { cluster_encrypts, ..run }
    }

    fn is_marked(&self) -> bool {
        reason_of(&self.schedule.status.as_ref().unwrap().conditions, ENCRYPTED) == Some(INHERITED)
    }

    /// Runs for `hours`, in which each backup succeeds at once.
    fn run(&mut self, hours: i64) -> Vec<String> {
        let half_hour = |_| {
            let started = self.after(30);
            if !started.is_empty() {
                self.complete(None);
            }
            started
        };
        (0..hours * 2).flat_map(half_hour).collect()
    }
}

const NONE: [&str; 0] = [];

#[test]
fn backups_never_overlap_and_missed_times_result_in_one() {
    let mut run = Simulation::new(&json!({}));
    assert_eq!(run.after(29), NONE);
    assert_eq!(run.after(1), ["s-20260327-010000"]);
    assert_eq!(run.backups[0].spec.s3.as_ref().unwrap().url, "s3://b/prod/s/");
    assert_eq!(run.after(150), NONE, "the first is still running");
    run.complete(None);
    assert_eq!(run.after(0), ["s-20260327-030000"]);
    run.complete(None);
    // The operator is down for a year.
    assert_eq!(run.after(365 * 24 * 60), ["s-20270327-030000"]);
    run.complete(None);
    assert_eq!(run.after(0), NONE);
    run.backups.clear();
    assert_eq!(run.after(0), NONE, "the status remembers the success");
    assert_eq!(run.after(-120), NONE, "the clock goes back");
}

#[test]
fn a_suspended_schedule_starts_nothing_and_is_not_overdue() {
    let mut run = Simulation::new(&json!({"suspend": true}));
    assert_eq!(run.after(600), NONE);
    assert!(run.ready().starts_with("True Suspended"));
    assert!(
        run.metrics
            .encode(run.now)
            .contains("overdue_seconds{namespace=\"apps\",cluster=\"prod\",schedule=\"s\"} 0\n")
    );
    run.schedule.spec.suspend = false;
    assert_eq!(run.after(0), ["s-20260327-100000"]);
}

#[test]
fn a_daily_time_runs_once_on_the_days_when_the_clocks_change() {
    let mut run = Simulation::new(&json!({"schedule": "30 2 * * *", "timeZone": "Europe/Paris"}));
    // 02:30 does not exist on 29 March.
    assert_eq!(
        run.run(96),
        [
            "s-20260327-013000",
            "s-20260328-013000",
            "s-20260329-010000",
            "s-20260330-003000",
            "s-20260331-003000"
        ]
    );
    run.now = "2026-10-24T12:00:00Z".parse().unwrap();
    // It occurs twice on 25 October.
    assert_eq!(run.run(48), ["s-20261024-003000", "s-20261025-003000", "s-20261026-013000"]);
}

#[test]
fn a_failure_is_reported_until_the_next_success_and_never_displaces_the_last_success() {
    let mut run = Simulation::new(&json!({"retention": {"keep": 2}}));
    run.run(5);
    run.after(0);
    assert_eq!(run.backups.len(), 2);
    for _ in 0..6 {
        assert_eq!(run.after(60).len(), 1);
        run.fail("StoreUnreachable");
        assert_eq!(run.after(0), NONE, "a failed time is not repeated");
    }
    let names: Vec<String> = run.backups.iter().map(|backup| backup.name_any()[11..13].to_owned()).collect();
    assert_eq!(names, ["04", "05", "09", "10", "11"]);
    assert_eq!(run.ready(), "False StoreUnreachable: backup s-20260327-110000: why");
    let text = run.metrics.encode(run.now);
    for sample in [
        "failing{namespace=\"apps\",cluster=\"prod\",schedule=\"s\",reason=\"StoreUnreachable\"} 1\n",
        "overdue_seconds{namespace=\"apps\",cluster=\"prod\",schedule=\"s\"} 19800\n",
        "last_success_timestamp_seconds{namespace=\"apps\",cluster=\"prod\",schedule=\"s\"} 1774587600\n",
    ] {
        assert!(text.contains(&format!("holdfast_backup_schedule_{sample}")), "{sample}{text}");
    }

    run.backups.truncate(2);
    assert_eq!(run.after(0), ["s-20260327-110000"], "deleting the failed backup retries it");
    assert!(run.ready().starts_with("False StoreUnreachable"));
    run.complete(Some("denied"));
    run.after(0);
    assert!(run.ready().starts_with("False RetentionFailed"));
    run.run(1);
    assert!(run.ready().starts_with("True Scheduled"));
}

#[test]
fn a_corrected_spec_replaces_a_blocked_backup_but_not_a_running_one() {
    let mut run = Simulation::new(&json!({"clusterRef": "prdo"}));
    run.after(30);
    run.schedule.spec.deadline_seconds = 60;
    assert_eq!(run.after(1), NONE);
    let why = BackupReason { reason: "ClusterNotFound", message: "why".to_owned() };
    let blocked = &mut run.backups[0];
    blocked.status = None;
    blocked.status = Some(status::waiting(blocked, why, run.now));
    run.schedule.spec.cluster_ref = "prod".to_owned();
    assert_eq!(run.after(1), ["s-20260327-010000"]);
    assert!(run.ready().starts_with("False BackupBlocked"));
    assert_eq!((run.backups.len(), &*run.backups[0].spec.cluster_ref), (1, "prod"));
}

#[test]
fn an_invalid_spec_names_its_field() {
    for (changes, field) in [
        (json!({"schedule": "daily"}), "spec.schedule"),
        (json!({"schedule": "0 25 * * *"}), "spec.schedule"),
        (json!({"schedule": "0 0 30 2 *"}), "spec.schedule"),
        (json!({"timeZone": "Paris"}), "spec.timeZone"),
        (json!({"s3": {"url": "s3://b/../c"}}), "spec.s3.url"),
        (json!({"recipients": ["age1typo"]}), "spec.recipients"),
    ] {
        let mut run = Simulation::new(&changes);
        assert_eq!(run.after(600), NONE);
        assert!(run.ready().starts_with(&format!("False InvalidSpec: {field}")), "{}", run.ready());
    }
}

#[test]
fn a_new_schedule_of_an_encrypted_cluster_needs_the_intent() {
    for before in [Some(true), Some(false), None] {
        let mut run = Simulation { cluster_encrypts: before, ..Simulation::new(&json!({})) };
        run.after(0);
        run.cluster_encrypts = Some(true);
        assert_eq!(run.run(2), NONE);
        assert!(run.ready().starts_with("False InvalidSpec") && run.ready().contains("spec.plaintext"));
        run.schedule.spec.plaintext = true;
        assert_eq!(run.after(0).len(), 1);
        assert!(run.backups[0].spec.plaintext && run.ready().starts_with("True") && !run.is_marked());
    }
}

#[test]
fn an_existing_schedule_goes_on_in_plaintext_until_it_has_chosen() {
    for at_upgrade in [Some(true), None] {
        let mut run = Simulation::upgraded(at_upgrade);
        run.after(0);
        run.cluster_encrypts = Some(true);
        assert_eq!(run.run(2).len(), 2);
        assert!(
            run.is_marked() && run.ready().starts_with("True") && run.backups.last().unwrap().spec.plaintext
        );
        run.schedule.spec.plaintext = true;
        run.after(0);
        run.schedule.spec.plaintext = false;
        assert_eq!(run.run(2), NONE, "the mark is given only once");
    }
}

#[test]
fn an_existing_schedule_is_not_marked_if_its_cluster_is_encrypted_later() {
    let mut run = Simulation::upgraded(Some(false));
    assert_eq!(run.run(1).len(), 1);
    assert!(!run.is_marked() && !run.backups.last().unwrap().spec.plaintext);
    run.cluster_encrypts = Some(true);
    assert_eq!(run.run(2), NONE);
}
