//! Random histories, sent by several subjects under a changing policy. No command has an effect that its sender has no right
//! to, or on a session of another subject. The checker sees only events, so it shares nothing with the derivation of needs.

use std::collections::BTreeMap;

use holdfast_core::access::{
    AccessChange, Actor, Binding, Principal, Quota, QuotaLimits, Record, Requester, Spec, Subject,
};
use holdfast_core::domain::invariants::check;
use holdfast_core::domain::{Change, Command, EndReason, Proposal, Rejection, SeededBugs};
use holdfast_core::testing::{Random, history};
use holdfast_core::{NamespaceName, SessionId};

use crate::cases::{HISTORY_LENGTH, History, cases, for_each_of};
use crate::hashes::the_kept_hash_is_that_of_the_rows;
use crate::replica::Replica;

/// The built-in roles, each of which includes those before it.
const ROLES: [&str; 3] = ["viewer", "user", "owner"];
const USER: usize = 1;
const OWNER: usize = 2;

fn subject(number: u64) -> Subject {
    Subject::new(format!("cn:{number}")).expect("it is a subject")
}

fn policy_change(random: &mut Random) -> Command {
    let subject = subject(random.below(2));
    let default = NamespaceName::default_namespace();
    let spec = if random.percent(75) {
        let role = ROLES[[0, USER, OWNER, OWNER][random.index(4)]].to_owned();
        Spec::Binding(Binding {
            role,
            subjects: vec![subject.clone().into()],
            namespace: random.percent(30).then_some(default),
        })
    } else {
        let [bytes, keys, claims, sessions] = [200, 6, 12, 6].map(|end| Some(random.below(end)));
        let limits = QuotaLimits { bytes, keys, claims, sessions, ..QuotaLimits::default() };
        Spec::Quota(Quota {
            namespace: Some(default),
            account: Some(subject.account()),
            limits,
            ..Quota::default()
        })
    };
    Command::Access(AccessChange::Put(Record { name: subject.to_string(), managed_by: String::new(), spec }))
}

/// A history that starts at level 1, and in which clients have identities from some entry on.
fn secured_history(seed: u64) -> History {
    let random = &mut Random::new(seed);
    let mut log = History::new();
    let open_entries = 5 + random.index(40);
    for (at, (leader, proposal)) in history(seed, HISTORY_LENGTH).into_iter().enumerate() {
        let Proposal { time, replay, mut command, .. } = proposal;
        let mut push = |replay, command: Command| {
            log.push((leader, Proposal { level: command.level(), time, replay, command }))
        };
        if open_entries <= at {
            for _ in 0..if at == open_entries { 4 } else { u64::from(random.percent(8)) } {
                push(None, policy_change(random));
            }
            let is_internal = matches!(
                command,
                Command::Found { .. }
                    | Command::Tick
                    | Command::Expire(_)
                    | Command::Compact(_)
                    | Command::CreateNamespace { .. }
                    | Command::DeleteNamespace { .. }
            );
            if !is_internal || random.percent(10) {
                let actor = Actor::Principal(Principal::new(subject(u64::from(random.percent(25)))));
                command = command.on_behalf_of(&Requester { actor, is_enforced: random.percent(85) });
            }
        }
        push(replay, command);
    }
    log
}

/// The state that the checker derives from earlier entries.
#[derive(Default)]
struct Tenancy {
    /// The binding of each subject: the index of its role, and its namespace.
    roles: BTreeMap<String, (usize, Option<NamespaceName>)>,
    owners: BTreeMap<SessionId, Option<Subject>>,
}

impl Tenancy {
    fn permits(&self, sender: &Subject, command: &Command, change: &Change) -> bool {
        let owns = |id: &SessionId| self.owners.get(id).is_some_and(|owner| owner.as_ref() == Some(sender));
        let has = |role, namespace: &NamespaceName| {
            let bound = self.roles.get(sender.as_str());
            bound.is_some_and(|(own, of)| role <= *own && of.as_ref().is_none_or(|of| of == namespace))
        };
        match change {
            Change::NamespaceCreated { .. }
            | Change::NamespaceDeleted { .. }
            | Change::Tree { .. }
            | Change::PolicyChanged => false,
            Change::SessionCreated { .. } | Change::SessionEnded { reason: EndReason::DeletedUnseen, .. } => {
                self.roles.get(sender.as_str()).is_some_and(|(role, _)| *role >= USER)
            }
            // The end of a claim decides for its implicit session, and the end of a session for its keys.
            Change::SessionEnded { reason: EndReason::Forced, .. }
            | Change::ConfigDeleted { expired: true, .. }
            | Change::SessionOwns { .. } => true,
            Change::SessionEnded { id, .. } => owns(id),
            Change::ClaimEnded { reason: EndReason::Forced, .. } => {
                matches!(command, Command::ForceRelease { lock, .. } if has(OWNER, &lock.namespace))
            }
            Change::ClaimEnded { claim, session, .. } => {
                session.as_ref().map_or_else(|| has(USER, &claim.lock.namespace), owns)
            }
            Change::ClaimQueued { claim, session, .. }
            | Change::SetQueued { claim, session, .. }
            | Change::ClaimDowngraded { claim, session, .. }
            | Change::Proclaimed { claim, session, .. } => has(USER, &claim.lock.namespace) && owns(session),
            Change::ClaimGranted { claim, session, .. } | Change::SetGranted { claim, session } => {
                has(USER, &claim.lock.namespace) && owns(session)
            }
            Change::ConfigPut { namespace, item } => {
                has(USER, namespace) && item.session.as_ref().is_none_or(owns)
            }
            Change::ConfigDeleted { namespace, .. } => has(USER, namespace),
        }
    }
}

/// Returns the numbers of enforced effects, denials and exceeded quotas.
fn check_isolation(bugs: SeededBugs, log: &History) -> Result<[usize; 3], String> {
    let mut replica = Replica::with_bugs(bugs);
    let mut tenancy = Tenancy::default();
    let mut counts = [0; 3];
    let mut waiting = Vec::new();
    for (at, (leader, proposal)) in log.iter().enumerate() {
        let applied = replica.apply(*leader, proposal).map_err(|fault| fault.to_string())?;
        let requester = proposal.command.requester();
        let command = proposal.command.inner();
        let sender = requester.and_then(Requester::subject);
        if let (
            Command::Access(AccessChange::Put(Record { name, spec: Spec::Binding(binding), .. })),
            Ok(_),
        ) = (command, &applied.outcome)
        {
            let role = ROLES.iter().position(|role| *role == binding.role).ok_or("an unknown role")?;
            tenancy.roles.insert(name.clone(), (role, binding.namespace.clone()));
        }
        for change in applied.events.iter().map(|event| &event.change) {
            if let Change::SessionCreated { id, .. } = change {
                tenancy.owners.insert(id.clone(), sender.cloned());
            }
            if let Change::ClaimQueued { claim, .. } | Change::SetQueued { claim, .. } = change {
                waiting.push(claim.clone());
            }
            // A grant to a waiter was authorized when it queued.
            let is_from_queue = matches!(change, Change::ClaimGranted { claim, .. } | Change::SetGranted { claim, .. } if waiting.contains(claim));
            if let Some(sender) =
                sender.filter(|_| !is_from_queue && requester.is_some_and(|it| it.is_enforced))
            {
                counts[0] += 1;
                if !tenancy.permits(sender, command, change) {
                    return Err(format!("entry {at} of {sender} caused {change:?}"));
                }
            }
            if let Change::ClaimEnded { claim, .. } = change {
                waiting.retain(|other| other != claim);
            }
        }
        counts[1] += usize::from(matches!(applied.outcome, Err(Rejection::Denied(_))));
        counts[2] += usize::from(matches!(applied.outcome, Err(Rejection::QuotaExceeded(_))));
        if let Some(violation) = (at % 8 == 0).then(|| check(&replica.tables).pop()).flatten() {
            return Err(format!("after entry {at}: {violation}"));
        }
    }
    Ok(counts)
}

#[test]
fn no_subject_exceeds_its_rights_or_uses_the_session_of_another() {
    let totals = std::cell::Cell::new([0; 3]);
    for_each_of(cases() / 2, secured_history, |_, log| {
        let counts = check_isolation(SeededBugs::default(), log)?;
        totals.set([0, 1, 2].map(|at| totals.get()[at] + counts[at]));
        Ok(())
    });
    assert!(totals.get().iter().all(|count| cases() / 2 <= *count as u64), "{totals:?}");
}

#[test]
fn the_checker_finds_a_missing_check_of_rights_or_owners() {
    let none = SeededBugs::default();
    for bugs in [SeededBugs { no_check_in_apply: true, ..none }, SeededBugs { no_owner_check: true, ..none }]
    {
        let found = (0..20).find_map(|seed| check_isolation(bugs, &secured_history(seed)).err());
        assert!(found.as_ref().is_some_and(|why| why.contains(" caused ")), "{bugs:?}: {found:?}");
    }
}

#[test]
fn the_state_hash_covers_the_tables_of_access_control_for_any_batches() {
    for_each_of(cases() / 6, secured_history, the_kept_hash_is_that_of_the_rows);
}
