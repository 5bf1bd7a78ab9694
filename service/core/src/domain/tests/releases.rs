//! Releases and rollouts, and the history of one prefix beside that of others.

use std::collections::BTreeMap;

use super::retention::delete;
use super::{CheckedStore, default_ns, put, rev};
use crate::domain::{
    Author, Cohort, Command, Erase, HistoryCommand, KeySpan, NewRelease, Rejection, ReleaseAction,
    ReleaseCommand, ReleaseRejection, Releases, RolloutAction, RolloutStep,
};

pub(super) fn command(action: ReleaseAction) -> HistoryCommand {
    HistoryCommand::Release(ReleaseCommand { namespace: default_ns(), prefix: "a".to_owned(), action })
}

impl CheckedStore {
    fn act(&mut self, action: ReleaseAction) -> Result<Releases, Rejection> {
        self.outcome(Command::History(command(action)))
            .map(|_| self.view().releases(&default_ns(), "a").unwrap())
    }

    fn publish(&mut self, value: &str) -> Releases {
        self.apply_all([put("a/k", value)]);
        self.act(ReleaseAction::Create(NewRelease { keep: Some(2), ..NewRelease::default() })).unwrap()
    }

    fn roll(&mut self, action: RolloutAction) -> Result<Releases, Rejection> {
        self.act(ReleaseAction::Rollout(action))
    }

    fn erase_under(&mut self, prefix: &'static str) {
        let erase = Erase { namespace: default_ns(), span: KeySpan::prefix(prefix.into()), from: None };
        self.outcome(Command::History(HistoryCommand::Erase(erase))).unwrap();
    }
}

fn start(steps: Vec<RolloutStep>) -> RolloutAction {
    RolloutAction::Start { release: None, steps, pause_ms: 0 }
}

#[test]
fn a_rollout_only_widens_and_a_late_decision_of_a_leader_is_void() {
    let mut store = CheckedStore::founded();
    let canary = BTreeMap::from([("canary".to_owned(), "yes".to_owned())]);
    let assigned = |state: &Releases| {
        let name = |(rank, labels)| {
            let rollout = state.rollout.as_ref().filter(|it| it.includes(&Cohort::default(), rank, labels));
            state.get(rollout.map(|it| it.release).or(state.current).unwrap()).unwrap().name.clone()
        };
        [(9, &canary), (1, &BTreeMap::new()), (5, &BTreeMap::new())].map(name).join(" ")
    };
    store.publish("1");
    store.roll(start(Vec::new())).unwrap();
    assert_eq!(assigned(&store.publish("2")), "v1 v1 v1");
    let mut state = store
        .roll(start(vec![
            RolloutStep::Labels(canary.clone()),
            RolloutStep::Percent(10),
            RolloutStep::Percent(20),
        ]))
        .unwrap();
    assert_eq!(assigned(&state), "v2 v1 v1");
    assert_eq!(store.roll(start(Vec::new())), Err(Rejection::Release(ReleaseRejection::RolloutInProgress)));
    for (rank, expected) in [(1, "v2 v2 v1"), (0, "v2 v2 v1"), (0, "v2 v2 v2")] {
        let seen = state.revision;
        state = store.roll(RolloutAction::Advance { seen, rank: Some(rank) }).unwrap();
        assert_eq!(assigned(&state), expected);
        assert!(store.roll(RolloutAction::Advance { seen, rank: None }).is_err());
        assert!(store.roll(RolloutAction::Abort { seen: Some(seen), reason: String::new() }).is_err());
    }
    assert_eq!(
        assigned(&store.roll(RolloutAction::Abort { seen: None, reason: String::new() }).unwrap()),
        "v1 v1 v1"
    );
}

#[test]
fn the_newest_releases_and_those_needed_for_a_rollback_outlive_the_history() {
    let mut store = CheckedStore::founded();
    for value in ["1", "2"] {
        store.publish(value);
        store.roll(start(Vec::new())).unwrap();
    }
    store.roll(RolloutAction::Promote).unwrap();
    let [.., state] = ["3", "4", "5"].map(|value| store.publish(value));
    assert_eq!(state.kept.iter().map(|release| &release.name).collect::<Vec<_>>(), ["v1", "v2", "v4", "v5"]);
    store.erase_under("a");
    let state = store.roll(RolloutAction::Rollback { release: None }).unwrap();
    assert_eq!(store.view().release_items(state.get(state.current.unwrap()).unwrap()).unwrap()[0].value, "1");
    assert_eq!(
        store.act(ReleaseAction::Delete(Some("v1".to_owned()))),
        Err(Rejection::Release(ReleaseRejection::InUse("v1".to_owned())))
    );
    assert_eq!(store.act(ReleaseAction::Delete(None)), Ok(Releases::default()));
}

#[test]
fn only_the_versions_under_a_prefix_decide_whether_its_history_is_complete() {
    let mut store = CheckedStore::founded();
    store.apply_all([
        put("shop/prod/a", "1"),
        put("shop/test/a", "1"),
        delete("shop/test/a"),
        put("shop/prod/a", "2"),
    ]);
    store.erase_under("shop/test/");
    let is_complete =
        |prefix| store.view().check_complete_under(&default_ns(), prefix, rev(3)).unwrap().is_ok();
    assert_eq!(["shop/prod/", "shop/prod/a", "other/"].map(is_complete), [true; 3]);
    assert_eq!(["", "sh", "shop/", "shop/t", "shop/test/"].map(is_complete), [false; 5]);
    let mut page = store.view().prefix_history(&default_ns(), "shop/prod/", None, 5).unwrap();
    store.view().add_older_history(&default_ns(), "shop/prod/", None, 5, &mut page).unwrap();
    assert_eq!(
        page.items.iter().map(|item| (item.revision, item.created)).collect::<Vec<_>>(),
        [(rev(5), 0), (rev(2), 1)]
    );
}

#[test]
fn every_format_of_rollouts_at_level_5_is_as_it_is_pinned() {
    let mut store = CheckedStore::founded_at(4);
    store.publish("1");
    let revision = store.publish("2").revision;
    let recorded = |action| {
        let author = Some(Author { subject: "s".to_owned(), name: Some("n".to_owned()) });
        ReleaseAction::Recorded { action, author, deadline_ms: Some(7) }
    };
    let cohort = Cohort { ranks: [1].into(), rank_max: Some(2), notes: [3].into(), flag: true };
    let actions = [
        recorded(start(vec![RolloutStep::Percent(5)])),
        ReleaseAction::SetCohort { seen: revision.next(), cohort: cohort.clone() },
        // This one is late.
        ReleaseAction::SetCohort { seen: revision.next(), cohort: cohort.clone() },
        recorded(RolloutAction::Abort { seen: None, reason: "r".to_owned() }),
        recorded(start(Vec::new())),
        recorded(RolloutAction::Rollback { release: Some("v1".to_owned()) }),
        recorded(start(Vec::new())),
        recorded(RolloutAction::Promote),
        ReleaseAction::Create(NewRelease::default()),
        recorded(start(Vec::new())),
        ReleaseAction::SetCohort { seen: rev(revision.as_u64() + 9), cohort },
    ];
    let commands = actions.into_iter().map(|action| Command::History(command(action)));
    super::golden_level_4::assert_pinned(store, commands, include_str!("rollouts_level_5.txt"));
}
