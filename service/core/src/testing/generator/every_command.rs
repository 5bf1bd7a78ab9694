//! Random logs of every command, sent by callers with rights and quotas, to namespaces with schemas.
//!
//! The model knows no policy, so the real machine runs alongside and decides which commands the model follows.

use super::KEYS;
use crate::ConfigKey;
use crate::domain::{
    Cohort, HandOver, NewRelease, ReleaseAction, ReleaseCommand, RolloutAction, RolloutStep,
    SuccessionCommand, Successor, TakeOver,
};
use crate::domain::{
    Erase, HistoryCommand, KeyFingerprint, KeySpan, LeaseRecord, LockCommand, Maintenance, OperatingCommand,
    Retention, Trim,
};
use std::ops::Range;

use super::{Generator, LARGE_TEXT_BYTES, Profile, level_at, node};
use crate::access::{
    AccessChange, Actor, Binding, KeySet, KeySource, Kind, Principal, Quota, QuotaLimits, Record, Requester,
    Spec, Subject, SubjectPattern,
};
use crate::domain::{Annotation, Command, EtcdCommand, LEVEL, Machine, MemoryTables, Proposal, SetSchema};
use crate::{LeaderId, NamespaceName};

/// The callers. The first two share an account.
const CALLERS: [&str; 3] = ["sa:team/a", "sa:team/b", "cn:other"];

/// Declares the generator of each kind of command, with its weight. The patterns form one `match`, so a new command does
/// not compile without a generator.
macro_rules! generators {
    ($($kind:pat => $weight:literal, $generate:expr;)*) => {
        const GENERATORS: &[(usize, fn(&mut Generator) -> Command)] = &[$(($weight, $generate)),*];

        /// The names of all kinds of command.
        pub const COMMAND_KINDS: &[&str] = &[$(stringify!($kind)),*];

        /// Returns the name of a command's kind, which is one of [`COMMAND_KINDS`].
        #[must_use]
        pub fn command_kind(command: &Command) -> &'static str {
            match command {
                Command::As { command, .. } | Command::Annotated { command, .. } => command_kind(command),
                $($kind => stringify!($kind),)*
            }
        }
    };
}

generators! {
    Command::Found { .. } => 1, Generator::found;
    Command::Tick => 1, |_| Command::Tick;
    Command::CreateNamespace { .. } => 2, |g| Command::CreateNamespace { name: g.any_namespace() };
    Command::DeleteNamespace { .. } => 2, |g| Command::DeleteNamespace { name: g.any_namespace() };
    Command::CreateSession { .. } => 6, Generator::create_session;
    Command::EndSession { .. } => 2, |g| Command::EndSession { id: g.some_session() };
    Command::Acquire(_) => 12, |g| Command::Acquire(g.acquire());
    Command::AcquireSet(_) => 3, |g| Command::AcquireSet(g.acquire_set());
    Command::CancelWait(_) => 2, |g| Command::CancelWait(g.wait());
    Command::Release { .. } => 3, |g| Command::Release { claim: g.some_claim() };
    Command::ForceRelease { .. } => 2, Generator::force_release;
    Command::Proclaim(_) => 2, Generator::proclaim;
    Command::Expire(_) => 3, |g| Command::Expire(g.expire());
    Command::Compact(_) => 3, Generator::compact;
    Command::PutConfig(_) => 14, Generator::put_config;
    Command::DeleteConfig(_) => 4, Generator::delete_config;
    Command::RollbackConfig(_) => 8, Generator::rollback_config;
    Command::Txn(_) => 6, Generator::txn;
    Command::WriteBatch(_) => 6, Generator::prefix_write;
    Command::RollbackPrefix(_) => 8, Generator::prefix_write;
    Command::SetSchema(_) => 3, Generator::set_schema;
    Command::Access(AccessChange::Put(_)) => 4, Generator::put_record;
    Command::Access(AccessChange::Delete { .. }) => 1, Generator::delete_record;
    Command::Access(AccessChange::SetKeys { .. }) => 1, Generator::set_keys;
    Command::Etcd(EtcdCommand::Txn { .. }) => 14, Generator::etcd_txn;
    Command::Etcd(EtcdCommand::GrantLease { .. }) => 4, Generator::grant_lease;
    Command::Etcd(EtcdCommand::RevokeLease { .. }) => 1, Generator::revoke_lease;
    Command::Etcd(EtcdCommand::Compact { .. }) => 1, Generator::etcd_compact;
    Command::Etcd(EtcdCommand::Advertise { .. }) => 1, Generator::advertise;
    Command::Etcd(EtcdCommand::Serve { .. }) => 1, |g| Command::Etcd(EtcdCommand::Serve { namespace: g.namespace() });
    Command::History(HistoryCommand::SetRetention { .. }) => 1, Generator::set_retention;
    Command::History(HistoryCommand::Trim(_)) => 4, Generator::trim;
    Command::History(HistoryCommand::Convert { .. }) => 4, |g| Command::History(HistoryCommand::Convert { rows: g.random.below(30) });
    Command::History(HistoryCommand::Erase(_)) => 2, Generator::erase;
    Command::History(HistoryCommand::Release(_)) => 16, Generator::config_release;
    Command::History(HistoryCommand::MarkSecret { .. }) => 1, |g| Command::History(HistoryCommand::MarkSecret { namespace: g.namespace(), prefix: "a".to_owned(), is_secret: g.random.percent(60) });
    Command::HoldLock { .. } => 3, |g| Command::HoldLock { claim: g.some_claim(), min_hold_ms: g.random.below(50_000) };
    Command::Tree(_) => 12, Generator::tree_command;
    Command::Lock(LockCommand::Acquire { .. }) => 10, |g| Command::Lock(LockCommand::Acquire { acquire: g.acquire(), min_hold_ms: g.random.below(3_000) });
    Command::Lock(LockCommand::Close(_)) => 3, Generator::close_lock;
    Command::Lock(LockCommand::Downgrade { .. }) => 5, |g| Command::Lock(LockCommand::Downgrade { claim: g.some_claim() });
    Command::Lock(LockCommand::Forfeit { .. }) => 2, |g| Command::Lock(LockCommand::Forfeit { session: g.some_session() });
    Command::Lock(LockCommand::Revoke { .. }) => 5, Generator::revoke;
    Command::Lock(LockCommand::RevokeSession { .. }) => 2, |g| Command::Lock(LockCommand::RevokeSession { session: g.some_session() });
    Command::Lock(LockCommand::AcquireProvisionally { .. }) => 4, |g| Command::Lock(LockCommand::AcquireProvisionally { acquire: g.acquire(), min_hold_ms: g.random.below(2) * 500 });
    Command::Lock(LockCommand::Confirm { .. }) => 2, |g| Command::Lock(LockCommand::Confirm { claim: g.some_claim() });
    Command::Lock(LockCommand::Withdraw { .. }) => 2, |g| Command::Lock(LockCommand::Withdraw { claim: g.some_claim() });
    Command::SetEncryptionKey { .. } => 1, |g| Command::SetEncryptionKey { fingerprint: KeyFingerprint(g.random.below(3).to_be_bytes()) };
    Command::Operate(_) => 1, Generator::operate;
    Command::Holding { .. } => 8, Generator::acquire_holding;
    Command::Succession(_) => 2, Generator::succeed;
    Command::NoteLease(_) => 3, |g| Command::NoteLease(LeaseRecord { day: [0, 1, 30, 31, 62][g.random.index(5)], lease_ms: g.random.below(9), name: "job".to_owned() });
}

/// Like [`history`](super::history), with every command.
#[must_use]
pub fn history_with_every_command(seed: u64, len: usize) -> Vec<(LeaderId, Proposal)> {
    history(seed, len, 0)
}

/// The same, but most commands are for a ZooKeeper tree.
#[must_use]
pub fn history_with_tree(seed: u64, len: usize) -> Vec<(LeaderId, Proposal)> {
    history(seed, len, 3)
}

fn history(seed: u64, len: usize, tree_quarters: usize) -> Vec<(LeaderId, Proposal)> {
    let mut generator = Generator::new(Profile::of_seed(seed), seed);
    let mut tables = MemoryTables::default();
    let mut machine = Machine::load(&tables).expect("empty tables load");
    let bindings = len / 10..len / 10 + CALLERS.len();
    let entry = |at| {
        // Trims and erasures follow in further entries, because they leave rollbacks little to restore.
        let has_later_kinds = len <= at;
        let command = if bindings.end <= at && at % 4 < tree_quarters {
            generator.tree_command()
        } else {
            generator.command_at(at, &bindings, has_later_kinds)
        };
        let level = if has_later_kinds || tree_quarters > 0 { LEVEL } else { level_at(seed, at, len) };
        let mut proposal = Proposal { level, time: generator.time(), replay: None, command };
        if at > 0 && generator.random.percent(generator.profile.keyed_percent) {
            proposal = generator.keyed(proposal, false);
        }
        let before = machine.meta().revision;
        let leader = generator.leader;
        let mut batch = machine.batch(&tables);
        let applied = batch.apply(leader, &proposal).expect("the rows are sound");
        let changes = batch.finish();
        tables.write(changes);
        let command = proposal.command.inner();
        let is_followed = applied.outcome.is_ok()
            && (before < applied.revision || matches!(command, Command::Compact(_)))
            && !matches!(
                command,
                Command::Access(_)
                    | Command::SetSchema(_)
                    | Command::History(_)
                    | Command::Tree(_)
                    | Command::Lock(_)
                    | Command::Operate(_)
                    | Command::Succession(_)
            );
        applied.outcome.iter().for_each(|success| generator.tree.follow(success));
        let command = if is_followed { command.clone() } else { Command::Tick };
        let _ = generator.model.apply(leader, &Proposal { command, replay: None, ..proposal });
        generator.model.revision = generator.model.revision.max(applied.revision);
        (leader, proposal)
    };
    (0..len + len / 4).map(entry).collect()
}

fn record(name: String, spec: Spec) -> Command {
    Command::Access(AccessChange::Put(Record { name, managed_by: String::new(), spec }))
}

fn binding(caller: usize, role: &str, namespace: Option<NamespaceName>) -> Command {
    let subjects = vec![SubjectPattern::new(CALLERS[caller]).expect("a valid subject")];
    record(format!("r{caller}"), Spec::Binding(Binding { role: role.to_owned(), subjects, namespace }))
}

impl Generator {
    /// The entries at `bindings` give each caller a role. The later kinds begin with those of the history.
    fn command_at(&mut self, at: usize, bindings: &Range<usize>, has_later_kinds: bool) -> Command {
        if at == 0 {
            return self.found();
        }
        if bindings.contains(&at) {
            return binding(at - bindings.start, "owner", None);
        }
        if self.random.percent(3) {
            self.change_leader();
        }
        loop {
            let command = self.any_command(has_later_kinds);
            let is_large = matches!(command.inner(), Command::CreateSession { spec, .. } if LARGE_TEXT_BYTES <= spec.name.len());
            if !is_large && (bindings.end <= at || command.requester().is_none()) {
                return command;
            }
        }
    }

    fn succeed(&mut self) -> Command {
        let node = crate::NodeId::new(90).expect("it is in range");
        let cluster_id = format!("successor-{}", self.random.below(1_000));
        // A handover rejects nearly everything until the takeover, so it is rare.
        Command::Succession(match self.random.below(20) {
            0 => {
                let successor = Successor { cluster_id, node, api: None, is_waiting: true, is_forced: false };
                SuccessionCommand::HandOver(HandOver { successor, may_retire: true, revision: None })
            }
            1..14 => SuccessionCommand::TakeOver(TakeOver {
                cluster_id,
                node,
                key: None,
                forced: None,
                contact: crate::domain::Contact::default(),
            }),
            14..17 => SuccessionCommand::NoteStandby { node, api: None, right: None },
            _ => SuccessionCommand::LimitLeases { ms: self.random.percent(20).then_some(10_000) },
        })
    }

    fn operate(&mut self) -> Command {
        // A retirement rejects nearly everything until its end, so it is rare.
        Command::Operate(match self.random.below(20) {
            0 => OperatingCommand::Retire,
            1..12 => OperatingCommand::Resume,
            12..16 => OperatingCommand::Quiet { period_ms: self.random.below(3) * 500 },
            _ => OperatingCommand::RaiseRevision { revision: self.model.revision.next().next() },
        })
    }

    fn any_command(&mut self, has_later_kinds: bool) -> Command {
        let kinds =
            COMMAND_KINDS.iter().take_while(|kind| has_later_kinds || !kind.contains("History")).count();
        let weighted: Vec<_> = GENERATORS[..kinds]
            .iter()
            .flat_map(|(weight, generate)| std::iter::repeat_n(generate, *weight))
            .collect();
        let mut command = weighted[self.random.index(weighted.len())](self);
        if command.written_namespace().is_some() && self.random.percent(85) {
            let message = if self.random.percent(30) { "why".to_owned() } else { String::new() };
            let at = if self.random.percent(75) { self.model.revision } else { self.recent_revision() };
            command = command.annotated(Annotation { message, validated_at: Some(at) });
        }
        // Commands that only the leader or an administrator may send are denied to the callers.
        let is_privileged = matches!(
            command,
            Command::Found { .. }
                | Command::Tick
                | Command::Expire(_)
                | Command::Compact(_)
                | Command::Access(_)
                | Command::SetEncryptionKey { .. }
                | Command::NoteLease(_)
                | Command::Lock(LockCommand::Withdraw { .. })
                | Command::Operate(_)
                | Command::Succession(_)
                | Command::History(HistoryCommand::Trim(_) | HistoryCommand::Convert { .. })
        );
        if !self.random.percent(if is_privileged { 10 } else { 70 }) {
            return command;
        }
        let caller = if self.random.percent(70) { 0 } else { self.random.index(CALLERS.len()) };
        let actor = match self.random.below(20) {
            0 => Actor::Anonymous,
            1 => Actor::AdminToken,
            _ => Actor::Principal(Principal::new(Subject::new(CALLERS[caller]).expect("a valid subject"))),
        };
        let requester = Requester { actor, is_enforced: self.random.percent(90) };
        Command::As { requester, command: Box::new(command) }
    }

    fn acquire_holding(&mut self) -> Command {
        let command = if self.random.percent(75) {
            Command::Acquire(self.acquire())
        } else {
            Command::AcquireSet(self.acquire_set())
        };
        let claims = (0..self.random.below(3)).map(|_| self.some_claim().claim).collect();
        Command::Holding { claims, command: Box::new(command) }
    }

    fn revoke(&mut self) -> Command {
        let Command::ForceRelease { lock, token, reason } = self.force_release() else {
            unreachable!("it makes a forced release")
        };
        Command::Lock(LockCommand::Revoke { lock, token, reason })
    }

    fn close_lock(&mut self) -> Command {
        Command::Lock(LockCommand::Close(Maintenance {
            lock: self.acquire().claim.lock,
            for_ms: self.random.below(3_000),
            by: CALLERS[self.random.index(2)].to_owned(),
            reason: "why".to_owned(),
        }))
    }

    fn set_schema(&mut self) -> Command {
        let prefix = ["", "app", "app/"][self.random.index(3)].to_owned();
        let document = self.random.percent(60).then(|| ["{}", "true"][self.random.index(2)].into());
        Command::SetSchema(SetSchema { namespace: self.namespace(), prefix, document })
    }

    fn put_record(&mut self) -> Command {
        if self.random.percent(30) {
            let role = ["viewer", "user", "owner", "admin"][self.random.index(4)];
            let namespace = (role != "admin" && self.random.percent(30)).then(|| self.namespace());
            return binding(1 + self.random.index(2), role, namespace);
        }
        let mut limit = |max| self.random.percent(60).then(|| self.random.below(max));
        let bytes = limit(60);
        let keys = limit(6);
        let claims = limit(8);
        let sessions = limit(5);
        let quota = Quota {
            namespace: Some(self.namespace()),
            account: SubjectPattern::new("sa:team/*").ok(),
            unlimited: self.random.percent(5),
            limits: QuotaLimits { bytes, keys, claims, sessions, ..QuotaLimits::default() },
            tenant_uid: String::new(),
        };
        record("r1".to_owned(), Spec::Quota(quota))
    }

    fn delete_record(&mut self) -> Command {
        let kind = if self.random.percent(50) { Kind::Quota } else { Kind::Binding };
        Command::Access(AccessChange::Delete { kind, name: "r1".to_owned() })
    }

    fn set_keys(&mut self) -> Command {
        let issuer = format!("https://issuer-{}", self.random.below(2));
        let keys = KeySet { issuer, keys: Vec::new(), outage: None };
        Command::Access(AccessChange::SetKeys { source: KeySource::Kubernetes, keys })
    }

    fn set_retention(&mut self) -> Command {
        let retention = Retention { versions: Some(1 + self.random.below(3)), ..Retention::default() };
        let namespace = self.random.percent(70).then(|| self.namespace());
        Command::History(HistoryCommand::SetRetention {
            namespace,
            retention: self.random.percent(70).then_some(retention),
        })
    }

    fn trim(&mut self) -> Command {
        let keys = KEYS
            .iter()
            .filter_map(|key| Some((ConfigKey::new(*key).ok()?, self.recent_revision())))
            .collect();
        let keep = self.random.below(4);
        let generation = self.random.below(3) / 2;
        Command::History(HistoryCommand::Trim(Trim { namespace: self.namespace(), keys, keep, generation }))
    }

    fn erase(&mut self) -> Command {
        let key = KEYS[self.random.index(KEYS.len())];
        let span = if self.random.percent(50) {
            KeySpan::single(key.into())
        } else {
            KeySpan::prefix(key.as_bytes()[..self.random.index(2)].into())
        };
        Command::History(HistoryCommand::Erase(Erase { namespace: self.namespace(), span, from: None }))
    }

    fn config_release(&mut self) -> Command {
        let release = self.random.percent(50).then(|| format!("v{}", 1 + self.random.below(3)));
        let action = match self.random.below(13) {
            0..4 => ReleaseAction::Create(NewRelease {
                name: release,
                keep: Some(1 + self.random.below(2)),
                ..NewRelease::default()
            }),
            4 => ReleaseAction::Delete(release),
            5 => ReleaseAction::Rollout(RolloutAction::Promote),
            6 => ReleaseAction::Rollout(RolloutAction::Abort { seen: None, reason: String::new() }),
            7 => ReleaseAction::Rollout(RolloutAction::Rollback { release }),
            8 => {
                ReleaseAction::Rollout(RolloutAction::Advance { seen: self.recent_revision(), rank: Some(1) })
            }
            9 => ReleaseAction::SetCohort {
                seen: self.recent_revision(),
                cohort: Cohort { ranks: [1].into(), ..Cohort::default() },
            },
            10 => ReleaseAction::Recorded {
                action: RolloutAction::Start { release, steps: vec![RolloutStep::Percent(50)], pause_ms: 0 },
                author: None,
                deadline_ms: Some(1),
            },
            11 => ReleaseAction::WithOptions {
                action: RolloutAction::Start { release, steps: vec![RolloutStep::Percent(50)], pause_ms: 0 },
                author: None,
                deadline_ms: None,
                options: crate::domain::RolloutOptions { tolerance_percent: Some(1), is_manual: true },
            },
            _ => ReleaseAction::Rollout(RolloutAction::Start {
                release,
                steps: vec![RolloutStep::Percent(50); self.random.index(2)],
                pause_ms: 0,
            }),
        };
        Command::History(HistoryCommand::Release(ReleaseCommand {
            namespace: self.namespace(),
            prefix: String::new(),
            action,
        }))
    }

    fn advertise(&mut self) -> Command {
        let url = self.random.percent(70).then(|| format!("http://member-{}", self.random.below(2)));
        Command::Etcd(EtcdCommand::Advertise { node: node(1 + self.random.below(5)), url })
    }
}
