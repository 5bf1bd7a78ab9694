//! The commands and tables that all kinds of policy record share.

use holdfast_api::ErrorCode;
use holdfast_api::access::{
    Binding, Issuer, Quota, Record, RecordKind, RecordList, Revocation, Role, Rule, Token,
};
use holdfast_api::client::ClientError;
use holdfast_api::terminal::printable;
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_types::BUILT_IN_ROLES;

use crate::access::{date, failed, or_dash};
use crate::output;
use crate::target::ClientTarget;

/// A record as a row of a table.
pub(super) trait RecordRow: Record + Sync {
    /// The kind, as the command line names it.
    const NOUN: &str;
    const HEADINGS: &[&str];

    fn row(&self) -> Vec<String>;
}

pub(super) async fn fetch_all<R: RecordRow>(target: &ClientTarget) -> Result<RecordList<R>, Fatal> {
    let list = target.client().list_records::<R>().await;
    Ok(list.map_err(|error| failed(target, &format!("list {}s", R::NOUN), &error))?.value)
}

pub(super) async fn list<R: RecordRow>(target: &ClientTarget) -> Result<(), Fatal> {
    output::result(target.output, &fetch_all::<R>(target).await?, |list| show(&list.items))
}

pub(super) async fn get<R: RecordRow>(target: &ClientTarget, name: &str) -> Result<(), Fatal> {
    let record = target.client().get_record::<R>(name).await;
    let record = record.map_err(|error| record_failed::<R>(target, "get", name, &error))?.value;
    output::result(target.output, &record, |record| show(std::slice::from_ref(record)))
}

pub(super) async fn put<R: RecordRow>(target: &ClientTarget, record: &R) -> Result<(), Fatal> {
    let written = target.client().put_record(record).await;
    let written = written.map_err(|error| record_failed::<R>(target, "put", record.name(), &error))?.value;
    output::result(target.output, &written, |_| output::line(&format!("{} {} saved", R::NOUN, record.name())))
}

pub(super) async fn delete<R: RecordRow>(target: &ClientTarget, name: &str) -> Result<(), Fatal> {
    let deleted = target.client().delete_record::<R>(name).await;
    deleted.map_err(|error| record_failed::<R>(target, "delete", name, &error))?;
    output::done(target.output, &format!("{} {} deleted", R::NOUN, printable(name)))
}

fn record_failed<R: RecordRow>(target: &ClientTarget, verb: &str, name: &str, error: &ClientError) -> Fatal {
    if error.code() == Some(ErrorCode::KeyNotFound) {
        return not_found::<R>(target, verb, name);
    }
    failed(target, &format!("{verb} {} {}", R::NOUN, printable(name)), error)
}

pub(super) fn not_found<R: RecordRow>(target: &ClientTarget, verb: &str, name: &str) -> Fatal {
    let what = format!("{verb} {} {}", R::NOUN, printable(name));
    if R::KIND == RecordKind::Roles && BUILT_IN_ROLES.contains(&name) {
        let advice = "`holdfast access grant --help` describes the built-in roles";
        return target.refused(ExitReason::Usage, &what, "the role is built in", advice);
    }
    let advice = format!("`holdfast access {0} list` shows the {0}s", R::NOUN);
    target.refused(ExitReason::NotFound, &what, "the policy has no such record", &advice)
}

pub(super) fn show<R: RecordRow>(records: &[R]) -> Result<(), Fatal> {
    output::table(R::HEADINGS, &records.iter().map(R::row).collect::<Vec<_>>())
}

/// Formats rules as `--rule` takes them.
pub(super) fn rules(rules: &[Rule]) -> String {
    let each = rules.iter().map(|Rule { verb, resource, name }| format!("{verb}:{resource}/{name}"));
    each.collect::<Vec<_>>().join(" ")
}

impl RecordRow for Role {
    const NOUN: &str = "role";
    const HEADINGS: &[&str] = &["NAME", "MANAGED BY", "RULES"];

    fn row(&self) -> Vec<String> {
        vec![self.name.clone(), or_dash(self.managed_by.as_ref()), rules(&self.rules)]
    }
}

impl RecordRow for Binding {
    const NOUN: &str = "binding";
    const HEADINGS: &[&str] = &["NAME", "ROLE", "NAMESPACE", "MANAGED BY", "SUBJECTS"];

    fn row(&self) -> Vec<String> {
        let managed_by = or_dash(self.managed_by.as_ref());
        vec![
            self.name.clone(),
            self.role.clone(),
            self.namespace.clone(),
            managed_by,
            self.subjects.join(" "),
        ]
    }
}

impl RecordRow for Token {
    const NOUN: &str = "token";
    const HEADINGS: &[&str] = &["ID", "SUBJECT", "CREATED", "EXPIRES"];

    fn row(&self) -> Vec<String> {
        let created = or_dash(self.issued_at.map(date));
        let note = if self.suspended == Some(true) { " (suspended)" } else { "" };
        let expires = or_dash(self.expires_at.map(date)) + note;
        vec![self.name.clone(), or_dash(self.subject.as_ref()), created, expires]
    }
}

impl RecordRow for Issuer {
    const NOUN: &str = "issuer";
    const HEADINGS: &[&str] = &["NAME", "URL", "AUDIENCE", "GROUPS CLAIM", "MANAGED BY"];

    fn row(&self) -> Vec<String> {
        let groups = or_dash(self.groups_claim.as_ref());
        let managed_by = or_dash(self.managed_by.as_ref());
        vec![self.name.clone(), self.url.clone(), self.audience.clone(), groups, managed_by]
    }
}

impl RecordRow for Revocation {
    const NOUN: &str = "revocation";
    const HEADINGS: &[&str] = &["SUBJECT", "REVOKED"];

    fn row(&self) -> Vec<String> {
        let future = future_date(self).map(|date| format!("{date} (in the future)"));
        vec![self.name.clone(), or_dash(future.or(self.revoked_at.map(date)))]
    }
}

/// Returns the date of a revocation, if it is further ahead than clocks usually differ.
pub(super) fn future_date(revocation: &Revocation) -> Option<String> {
    const SKEW_SECONDS: u64 = 5;
    let now = jiff::Timestamp::now().as_second().unsigned_abs();
    revocation.revoked_at.filter(|at| now + SKEW_SECONDS < *at).map(date)
}

impl RecordRow for Quota {
    const NOUN: &str = "quota";
    const HEADINGS: &[&str] = &["NAME", "NAMESPACE", "ACCOUNT", "MANAGED BY", "LIMITS"];

    fn row(&self) -> Vec<String> {
        let limits = [
            ("bytes", self.bytes),
            ("keys", self.keys),
            ("claims", self.claims),
            ("sessions", self.sessions),
            ("writes-per-second", self.writes_per_second),
            ("write-bytes-per-second", self.write_bytes_per_second),
        ];
        let set: Vec<_> =
            limits.iter().filter_map(|(name, limit)| Some(format!("{name}={}", (*limit)?))).collect();
        let limits = match set.as_slice() {
            _ if self.unlimited => "unlimited".to_owned(),
            [] => "defaults".to_owned(),
            set => set.join(" "),
        };
        let namespace = or_dash(self.namespace.as_ref());
        let account = or_dash(self.account.as_ref());
        vec![self.name.clone(), namespace, account, or_dash(self.managed_by.as_ref()), limits]
    }
}
