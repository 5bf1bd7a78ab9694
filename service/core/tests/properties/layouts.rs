//! A store that moves to the version log gives the same results and reads as one that stays at level 4: before, during and
//! after its conversion.

use std::fmt::Debug;

use holdfast_core::domain::{
    Annotation, BatchValue, Command, Compact, ConfigQuery, DeleteConfig, Erase, EtcdOp, EtcdRange, EtcdTxn,
    FLOOR, HistoryCommand, KeySpan, Level, Lineage, MemoryTables, Precondition, Proposal, PutConfig,
    ReadBudget, Retention, RollbackConfig, RollbackPrefix, Settings, Trim, View, WriteBatch, invariants,
};
use holdfast_core::testing::Random;
use holdfast_core::{ConfigKey, LeaderId, LogTime, NamespaceName, NodeId, Revision, Term};

use crate::cases::{History, cases};
use crate::hashes::the_kept_hash_is_that_of_the_rows;
use crate::replica::Replica;
use crate::restore::restore;

const ENTRIES: u64 = 700;
/// Some are prefixes of others, or have the bytes that row keys escape. The first ones are written most often.
const KEYS: [&[u8]; 6] = [b"a", b"a/1", b"a\0", b"a\x01", b"b/2", b"c"];
const PREFIXES: [&str; 5] = ["", "a", "a/", "b/", "b/1"];

/// The random parts of commands and reads.
struct Choices {
    random: Random,
    /// The revision of the store.
    newest: u64,
}

impl Choices {
    fn namespace(&mut self) -> NamespaceName {
        NamespaceName::new(if self.random.percent(85) { "default" } else { "other" }).expect("a valid name")
    }

    fn key(&mut self) -> ConfigKey {
        let among = 1 + self.random.index(KEYS.len());
        ConfigKey::from_bytes(KEYS[self.random.index(among)]).expect("a valid key")
    }

    fn prefix(&mut self) -> &'static str {
        PREFIXES[self.random.index(PREFIXES.len())]
    }

    fn span(&mut self) -> KeySpan {
        if self.random.percent(40) {
            return KeySpan::single(self.key().as_bytes().to_vec().into());
        }
        KeySpan::prefix(self.prefix().into())
    }

    fn revision_from(&mut self, oldest: Revision) -> Revision {
        Revision::new(self.newest - self.random.below(1 + self.newest.saturating_sub(oldest.as_u64())))
    }

    fn revision(&mut self) -> Revision {
        self.revision_from(Revision::ZERO)
    }

    /// More keys than a cursor reads ahead.
    fn batch(&mut self, namespace: NamespaceName) -> Command {
        let value = BatchValue {
            value: self.newest.to_string().into(),
            content_type: String::new(),
            managed_by: String::new(),
        };
        let change = |number| {
            (
                ConfigKey::new(format!("b/{number}")).expect("a valid key"),
                self.random.percent(85).then(|| value.clone()),
            )
        };
        let changes = (0..45).map(change).collect();
        let unchanged_since = self.random.percent(30).then(|| self.revision());
        Command::WriteBatch(WriteBatch {
            namespace,
            changes,
            prefix: "b/".to_owned(),
            prune: false,
            unchanged_since,
            guard: None,
        })
    }

    fn command(&mut self) -> Command {
        let namespace = self.namespace();
        let key = self.key();
        let precondition = Precondition::None;
        let managed_by = String::new();
        let to = self.revision();
        match self.random.below(300) {
            0..3 => self.batch(namespace),
            3..15 => Command::DeleteConfig(DeleteConfig { namespace, key, precondition, guard: None }),
            15..24 => Command::RollbackConfig(RollbackConfig {
                namespace,
                key,
                to,
                precondition,
                managed_by,
                guard: None,
            }),
            24..28 => {
                let prefix = self.prefix().to_owned();
                Command::RollbackPrefix(RollbackPrefix {
                    namespace,
                    prefix,
                    to,
                    unchanged_since: None,
                    guard: None,
                })
            }
            28..31 => Command::CreateNamespace { name: namespace },
            31 => Command::History(HistoryCommand::Erase(Erase { namespace, span: self.span(), from: None })),
            32..38 => {
                let keep = [0, 1, 3, 20][self.random.index(4)];
                Command::History(HistoryCommand::Trim(Trim {
                    namespace,
                    keys: [(key, to)].into(),
                    keep,
                    generation: 0,
                }))
            }
            38..41 => {
                Command::Compact(Compact { superseded_before: LogTime::ZERO, history_bytes: 300, rows: 20 })
            }
            _ => {
                let value = self.newest.to_string().into();
                let content_type = String::new();
                let put = PutConfig {
                    namespace,
                    key,
                    value,
                    content_type,
                    session: None,
                    managed_by,
                    precondition,
                    guard: None,
                };
                let message = "why".repeat(self.random.index(2));
                Command::PutConfig(put).annotated(Annotation { message, validated_at: None })
            }
        }
    }

    /// Deletes only the oldest version of a key, as retention does.
    fn trim_oldest(&mut self, view: &View<'_, MemoryTables>) -> Command {
        let namespace = self.namespace();
        let key = self.key();
        let supersedes = |by: &Revision| matches!(view.superseded_item(&namespace, &key, *by), Ok(Some(_)));
        let up_to = (0..=self.newest).map(Revision::new).find(supersedes).unwrap_or_default();
        let keep = self.random.below(4);
        Command::History(HistoryCommand::Trim(Trim {
            namespace,
            keys: [(key, up_to)].into(),
            keep,
            generation: 0,
        }))
    }
}

struct Pair {
    seed: u64,
    old: Replica,
    new: Replica,
}

impl Pair {
    #[track_caller]
    fn same<R: PartialEq + Debug, E: Debug>(
        &self,
        read: impl Fn(&View<'_, MemoryTables>) -> Result<R, E>,
    ) -> R {
        let expected = read(&self.old.view()).expect("the rows of level 4 are sound");
        assert_eq!(
            read(&self.new.view()).expect("the rows of the floor are sound"),
            expected,
            "seed {}",
            self.seed
        );
        expected
    }

    fn compare_keys(&self, choices: &mut Choices) {
        let namespace = &choices.namespace();
        let key = &choices.key();
        let at = choices.revision();
        let compacted = self.same(|view| view.compacted_revision(namespace));
        self.same(|view| view.config_get(namespace, key));
        self.same(|view| view.config_at(namespace, key, at, compacted));
        self.same(|view| view.superseded_item(namespace, key, at));
        self.same(|view| view.config_history(namespace, key, Some(at), 3));
    }

    fn compare_ranges(&self, choices: &mut Choices) {
        let namespace = &choices.namespace();
        let compacted = self.same(|view| view.compacted_revision(namespace));
        let at = choices.revision_from(compacted);
        let any = choices.revision();
        let prefix = choices.prefix();
        let after = choices.random.percent(30).then(|| choices.key()).filter(|key| key.has_prefix(prefix));
        let after = after.as_ref();
        let limit = 1 << choices.random.below(8);
        self.same(|view| {
            view.config_list(&ConfigQuery {
                namespace,
                prefix,
                after,
                limit,
                at: Some(any),
                with_values: true,
            })
        });
        self.same(|view| view.config_diff(namespace, prefix, [any, at], after, limit));
        self.same(|view| view.config_events(namespace, at, |key| key.has_prefix(prefix)));
        self.same(|view| {
            let mut page = view.prefix_history(namespace, prefix, Some(any), limit)?;
            view.add_older_history(namespace, prefix, Some(any), limit, &mut page).map(|()| page)
        });
        self.same(|view| {
            let mut items = Vec::new();
            let visit = |item: &_| {
                items.push(Clone::clone(item));
                items.len() < limit
            };
            view.each_item_at(namespace, any, visit).map(|()| items)
        });
        let span = choices.span();
        let range =
            EtcdRange { span: span.clone(), at: Some(at), limit: limit as u64, ..EtcdRange::default() };
        let txn = EtcdTxn::of(EtcdOp::Range(range));
        drop(self.same(|view| view.etcd_result(namespace, &txn, None, ReadBudget::response())));
        let erase = Erase { namespace: namespace.clone(), span, from: None };
        self.same(|view| view.next_to_erase(&erase, Some(limit as u64), 0));
    }

    fn compare_all(&self) {
        assert_eq!(invariants::check(&self.new.tables), [], "seed {}", self.seed);
        self.same(|view| view.meta().map(|meta| meta.counters));
        let shorter = Retention { versions: Some(5), age_ms: Some(1), ..Retention::default() };
        self.same(|view| view.due_after(None, shorter, LogTime::from_ms(ENTRIES)));
        for key in KEYS.into_iter().flat_map(ConfigKey::from_bytes) {
            self.same(|view| view.config_history(&NamespaceName::default_namespace(), &key, None, 1_000));
        }
    }
}

/// Returns the log of the store that moves to the floor, and whether its conversion has ended.
fn compare_history(seed: u64) -> (History, bool) {
    let node = NodeId::new(1).expect("a valid id");
    let leader = LeaderId { term: Term(1), node };
    let mut pair = Pair { seed, old: Replica::new(), new: Replica::new() };
    let mut choices = Choices { random: Random::new(seed), newest: 0 };
    let raised_at = choices.random.below(ENTRIES / 2);
    let restored_at = 1 + choices.random.below(4 * ENTRIES);
    let mut log = History::new();
    for at in 0..ENTRIES {
        let [old, new] = match at {
            _ if at < raised_at / 2 => [Level(3); 2],
            _ if at < raised_at => [Level(4); 2],
            _ => [Level(4), FLOOR],
        };
        let command = match choices.random.below(20) {
            _ if at == 0 => {
                let settings = Settings { history_versions: 4, ..Settings::default() };
                Command::Found { cluster_id: "cluster".to_owned(), history_id: 1, settings }
            }
            0 | 1 => Command::History(HistoryCommand::Convert { rows: choices.random.below(30) }),
            2 | 3 => choices.trim_oldest(&pair.old.view()),
            _ => choices.command(),
        };
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "the generator makes no other command of a later level"
        )]
        let needed = match command {
            Command::History(HistoryCommand::Convert { .. }) => FLOOR,
            Command::History(_) => Level(4),
            _ => Level::FIRST,
        };
        let proposal = |level| {
            let command = if needed <= level { command.clone() } else { Command::Tick };
            Proposal { level, time: LogTime::from_ms(at), replay: None, command }
        };
        let expected = pair.old.apply(leader, &proposal(old)).expect("level 4 applies it");
        let mut applied = pair.new.apply(leader, &proposal(new)).expect("the floor applies it");
        // A compaction counts rows, of which the version log has fewer.
        if matches!(command, Command::Compact(_) | Command::History(HistoryCommand::Convert { .. })) {
            applied.outcome.clone_from(&expected.outcome);
        }
        assert_eq!(applied, expected, "seed {seed}: {command:?}");
        log.push((leader, proposal(new)));
        choices.newest = applied.revision.as_u64();
        if at == restored_at {
            choices.newest += 1;
            let lineage = Lineage {
                also_replaces: None,
                earlier: Vec::new(),
                cluster_id: "restored".to_owned(),
                history_id: 2,
                revision: Revision::new(choices.newest),
                member: node,
            };
            assert_eq!(
                [restore(&mut pair.old, &lineage), restore(&mut pair.new, &lineage)],
                [Ok(()), Ok(())]
            );
        }
        pair.compare_keys(&mut choices);
        if at >= raised_at && at % 4 == 0 {
            pair.compare_ranges(&mut choices);
        }
        if at % 50 == 49 {
            pair.compare_all();
        }
    }
    (log, pair.new.view().is_conversion_due() == Ok(false))
}

#[test]
#[ignore = "slow: make test-all"]
fn both_layouts_give_the_same_results_and_reads() {
    let mut converted = 0;
    for seed in 0..cases() / 2 {
        let (log, is_converted) = compare_history(seed);
        converted += u64::from(is_converted);
        if seed % 4 == 0 {
            assert_eq!(the_kept_hash_is_that_of_the_rows(seed, &log), Ok(()), "seed {seed}");
        }
    }
    assert!(converted >= cases() / 4, "only {converted} conversions ended");
}
