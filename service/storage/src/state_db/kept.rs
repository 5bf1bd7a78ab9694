//! Views that outlive the call that took them, for readers that need rows which have just been deleted.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::{StateDb, StateView};

/// The views that are kept, and the buffers that they may hold in memory. Beyond either, the oldest is released.
const KEPT_VIEWS_MAX: usize = 256;
const KEPT_BYTES_MAX: usize = 32 << 20;

self_cell::self_cell! {
    struct Owned {
        owner: Arc<StateDb>,
        #[covariant]
        dependent: StateView,
    }
}

/// The state at an earlier moment. Cheap to clone.
#[derive(Clone)]
pub struct KeptView(Arc<Owned>);

impl KeptView {
    pub fn view(&self) -> &StateView<'_> {
        self.0.borrow_dependent()
    }
}

/// Views by the revision of their state.
#[derive(Default)]
pub struct KeptViews(Mutex<BTreeMap<u64, KeptView>>);

impl KeptViews {
    /// Keeps the state as it is now, unless an earlier view has the same revision.
    pub fn keep(&self, state: Arc<StateDb>, revision: u64) {
        let mut views = self.0.lock();
        views.entry(revision).or_insert_with(|| KeptView(Arc::new(Owned::new(state, |state| state.view()))));
        while views.len() > KEPT_VIEWS_MAX || buffered_bytes(&views) > KEPT_BYTES_MAX {
            views.pop_first();
        }
    }

    /// Returns the oldest view that includes a revision.
    pub fn including(&self, revision: u64) -> Option<KeptView> {
        self.0.lock().range(revision..).next().map(|(_, view)| view.clone())
    }

    pub fn release_through(&self, revision: u64) {
        self.0.lock().retain(|of, _| revision < *of);
    }
}

fn buffered_bytes(views: &BTreeMap<u64, KeptView>) -> usize {
    let buffers = views.values().flat_map(|kept| kept.view().layers.buffers());
    // Views share buffers, and each must count only once.
    let distinct: BTreeMap<_, _> = buffers.map(|buffer| (Arc::as_ptr(buffer), buffer)).collect();
    distinct.values().map(|buffer| buffer.bytes()).sum()
}
