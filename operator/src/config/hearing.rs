//! Hears of changes of the keys that resources keep, and asks for a look at them. There is an ear for each namespace of each
//! cluster.
//!
//! An ear only says when to look. While it hears nothing because its cluster does not answer, it asks for a look at all of its keys
//! every few seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::client::{WatchError, WatchItem};
use holdfast_api::query::WatchQuery;
use holdfast_api::watch::EventId;
use holdfast_crds::HoldfastCluster;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::{Api, ResourceExt};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior};

use crate::config::Guarded;
use crate::config::keeper::Keeper;
use crate::kubernetes::{CallError, failed};
use crate::members::ServiceClientError;

/// How often there is an ear opened for each place that has none: also the time between two looks at keys that none can hear of.
const ROUND: Duration = Duration::from_secs(10);
/// How often an ear looks whether its keys are others by now.
const KEYS_CHECKED: Duration = Duration::from_secs(2);
/// The service says every second that it is there. An ear that hears nothing for so long hears nothing at all.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// Prefixes of one watch; the service takes a few more.
const PREFIXES_MAX: usize = 100;
/// Bytes of all of them together: they are part of the request's first line.
const PREFIX_BYTES_MAX: usize = 4_096;

/// What an ear is for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    /// The namespace of the resources and of their `HoldfastCluster`.
    home: String,
    /// The name of that.
    cluster: String,
    /// The namespace in it.
    namespace: String,
}

/// The keys of a place, each with the names of the resources that want it.
type Keys = BTreeMap<String, BTreeSet<String>>;

/// Why an ear hears nothing.
#[derive(Debug, thiserror::Error)]
enum Deaf {
    #[error(transparent)]
    Kubernetes(#[from] CallError),
    #[error(transparent)]
    Client(#[from] ServiceClientError),
    #[error(transparent)]
    Watch(#[from] WatchError),
    #[error("the watch timed out: no event or progress notification received")]
    Silence,
    #[error("the controller has stopped")]
    Alone,
}

/// Keeps an ear open for every place that has keys. Never ends.
pub(super) async fn hear(keeper: Arc<Keeper>, looks: mpsc::Sender<ObjectRef<Guarded>>) {
    let mut ears: JoinSet<()> = JoinSet::new();
    let mut open: BTreeMap<Place, AbortHandle> = BTreeMap::new();
    let mut rounds = tokio::time::interval(ROUND);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        while let Some(ended) = ears.try_join_next() {
            if let Err(error) = ended {
                tracing::error!(%error, "config watch task failed");
            }
        }
        open.retain(|_, ear| !ear.is_finished());
        for place in places(&keeper.objects) {
            let (keeper, looks) = (Arc::clone(&keeper), looks.clone());
            open.entry(place.clone()).or_insert_with(|| ears.spawn(ear(keeper, place, looks)));
        }
    }
}

/// Hears until it cannot, and then asks for a look at everything that it may have missed.
async fn ear(keeper: Arc<Keeper>, place: Place, looks: mpsc::Sender<ObjectRef<Guarded>>) {
    let Err(error) = listen(&keeper, &place, &looks).await else { return };
    tracing::debug!(%error, ?place, "config watch failed; polling until it is restored");
    for name in keys(&keeper.objects, &place).values().flatten() {
        if looks.send(place.object(name)).await.is_err() {
            return;
        }
    }
}

/// Listens while the place has keys and its cluster is there.
async fn listen(
    keeper: &Keeper,
    place: &Place,
    looks: &mpsc::Sender<ObjectRef<Guarded>>,
) -> Result<(), Deaf> {
    let clusters: Api<HoldfastCluster> = Api::namespaced(keeper.kube.clone(), &place.home);
    let cluster = clusters.get_opt(&place.cluster).await.map_err(failed("read the HoldfastCluster"))?;
    let Some(cluster) = cluster else { return Ok(()) };
    let link = keeper.links.to(&keeper.kube, &cluster).await?;
    let (mut heard, mut position): (Keys, Option<EventId>) = (Keys::new(), None);
    loop {
        let wanted = keys(&keeper.objects, place);
        if wanted.is_empty() {
            return Ok(());
        }
        let query = WatchQuery { prefix: prefixes(wanted.keys()), ..WatchQuery::default() };
        let events = link.client.watch_config(&place.namespace, &query);
        let mut events = match position {
            Some(position) => events.after(position),
            None => events,
        };
        // What happened to them before the first event was not heard.
        let unheard = wanted.iter().filter(|(key, _)| !heard.contains_key(*key)).flat_map(|(_, names)| names);
        let mut unheard: Vec<String> = unheard.cloned().collect();
        heard = wanted;
        let mut checked = Instant::now();
        loop {
            if KEYS_CHECKED <= checked.elapsed() {
                if keys(&keeper.objects, place) != heard {
                    break;
                }
                checked = Instant::now();
            }
            let item =
                tokio::time::timeout(SILENCE_MAX, events.next()).await.map_err(|_| Deaf::Silence)??;
            position = events.position();
            let changes = match item {
                WatchItem::Change(event) => event.changes,
                WatchItem::State(_) | WatchItem::Progress(_) => Vec::new(),
            };
            let mut names = std::mem::take(&mut unheard);
            for change in &changes {
                names.extend(heard.get(change.key()).into_iter().flatten().cloned());
            }
            for name in names {
                looks.send(place.object(&name)).await.map_err(|_| Deaf::Alone)?;
            }
        }
    }
}

impl Place {
    fn of(object: &Guarded) -> Option<Self> {
        let spec = &object.0.as_ref().ok()?.spec;
        let (cluster, namespace) = (spec.cluster_ref.clone(), spec.namespace.clone());
        Some(Self { home: object.namespace()?, cluster, namespace })
    }

    fn object(&self, name: &str) -> ObjectRef<Guarded> {
        ObjectRef::new(name).within(&self.home)
    }
}

fn places(objects: &Store<Guarded>) -> BTreeSet<Place> {
    objects.state().iter().filter_map(|object| Place::of(object)).collect()
}

fn keys(objects: &Store<Guarded>, place: &Place) -> Keys {
    let mut keys = Keys::new();
    for object in objects.state_filter(|object| Place::of(object).as_ref() == Some(place)) {
        if let Ok(config) = &object.0 {
            keys.entry(config.spec.key.clone()).or_default().insert(config.name_any());
        }
    }
    keys
}

/// Prefixes that have all the keys: the keys themselves while that is few enough, else the folders that they are in, and so on.
fn prefixes<'k>(keys: impl Iterator<Item = &'k String>) -> Vec<String> {
    let mut prefixes: BTreeSet<&str> = keys.map(String::as_str).collect();
    while PREFIXES_MAX < prefixes.len()
        || PREFIX_BYTES_MAX < prefixes.iter().map(|prefix| prefix.len()).sum::<usize>()
    {
        prefixes = prefixes.into_iter().map(folder).collect();
    }
    prefixes.into_iter().map(ToOwned::to_owned).collect()
}

/// The folder that a key or a folder is in, with its slash; the outermost has none.
fn folder(prefix: &str) -> &str {
    let inner = prefix.strip_suffix('/').unwrap_or(prefix);
    inner.rfind('/').map_or("", |slash| &inner[..=slash])
}

#[cfg(test)]
mod tests {
    use super::{PREFIXES_MAX, prefixes};

    fn of(keys: &[String]) -> Vec<String> {
        prefixes(keys.iter())
    }

    #[test]
    fn few_keys_are_heard_of_alone_and_many_with_their_neighbours() {
        let few = ["app/color".to_owned(), "size".to_owned()];
        assert_eq!(of(&few), few);
        let many: Vec<String> = (0..=PREFIXES_MAX).map(|i| format!("app/{}/{i}", i % 2)).collect();
        assert_eq!(of(&many), ["app/0/", "app/1/"]);
        let folders: Vec<String> = (0..=PREFIXES_MAX).map(|i| format!("app/{i}/x")).collect();
        assert_eq!(of(&folders), ["app/"]);
        let top: Vec<String> = (0..=PREFIXES_MAX).map(|i| i.to_string()).collect();
        assert_eq!(of(&top), [""]);
        let long: Vec<String> = (0..8).map(|i| format!("{i}/{}", "x".repeat(1_000))).collect();
        assert_eq!(of(&long), ["0/", "1/", "2/", "3/", "4/", "5/", "6/", "7/"]);
    }
}
