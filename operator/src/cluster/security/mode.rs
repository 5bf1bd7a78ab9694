//! Decides the access mode of the pod template. It is pure, and `None` stands for open.
//!
//! An open and an enforced member cannot connect to each other, so the way between them leads through `Permissive`.
//! The data of an enforced member can also be opened only after a start in that mode.
//! The decision depends only on the pods and the template that exist, so it survives a restart of the operator, a lost
//! status and a spec that changes midway.

use holdfast_crds::cluster::SecurityMode::{self, Enforced, Permissive};

/// What the mode depends on.
#[derive(Debug, Clone, Copy)]
pub(super) struct ModeInputs<'a> {
    /// The mode that the cluster is to reach.
    pub(super) goal: Option<SecurityMode>,
    /// The modes of all pods, and that of the template. Empty for a stopped cluster that is to be secured.
    pub(super) existing: &'a [Option<SecurityMode>],
    /// Whether a secured pod could start.
    pub(super) may_secure: bool,
    /// Whether every member has reported a secure mode, and the bindings are written.
    pub(super) may_enforce: bool,
    /// Whether every member has reported the mode `Permissive`.
    pub(super) may_open: bool,
}

/// Returns the mode that the template must have now.
pub(super) fn next(inputs: ModeInputs<'_>) -> Option<SecurityMode> {
    let ModeInputs { goal, existing, may_secure, may_enforce, may_open } = inputs;
    let has = |mode| existing.contains(&mode);
    let has_open = has(None);
    let has_permissive = has(Some(Permissive));
    let has_enforced = has(Some(Enforced));
    match goal {
        None => (has_enforced || (has_permissive && !has_open && !may_open)).then_some(Permissive),
        Some(_) if has_open && !has_permissive && !has_enforced && !may_secure => None,
        Some(Enforced) if !has_open && (has_enforced || !has_permissive || may_enforce) => Some(Enforced),
        Some(Enforced | Permissive) => Some(Permissive),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use holdfast_crds::cluster::SecurityMode::{self, Enforced, Permissive};

    use super::{ModeInputs, next};

    const MODES: [Option<SecurityMode>; 3] = [None, Some(Permissive), Some(Enforced)];

    fn mode(
        goal: Option<SecurityMode>,
        existing: &[Option<SecurityMode>],
        may: bool,
    ) -> Option<SecurityMode> {
        next(ModeInputs { goal, existing, may_secure: may, may_enforce: may, may_open: may })
    }

    /// Explores every state of a template and three pods, with the spec changing at any moment.
    #[test]
    fn open_and_enforced_pods_never_meet_and_every_goal_is_reached() {
        let mut open: Vec<_> = MODES.map(|mode| [mode; 4]).into();
        let mut seen = BTreeSet::new();
        while let Some(state) = open.pop() {
            if !seen.insert(state) {
                continue;
            }
            assert!(!state.contains(&None) || !state.contains(&Some(Enforced)), "{state:?}");
            let [template, a, b, c] = state;
            open.extend([[template, template, b, c], [template, a, template, c], [template, a, b, template]]);
            for goal in MODES {
                open.extend([false, true].map(|may| [mode(goal, &state, may), a, b, c]));
                let rolled = [mode(goal, &state, true); 4];
                assert_eq!(mode(goal, &rolled, true), goal, "two rollouts from {state:?}");
            }
        }
        assert_eq!(seen.len(), 31);
    }

    #[test]
    fn a_new_or_stopped_cluster_takes_its_mode_at_once_and_is_never_open_by_mistake() {
        for goal in MODES {
            assert_eq!(mode(goal, &[], false), goal);
        }
    }

    #[test]
    fn each_step_waits_for_its_precondition_and_is_not_undone_by_it() {
        assert_eq!(mode(Some(Enforced), &[None, None], false), None);
        assert_eq!(mode(Some(Enforced), &[Some(Permissive), None], false), Some(Permissive));
        assert_eq!(mode(Some(Enforced), &[Some(Permissive); 2], false), Some(Permissive));
        assert_eq!(mode(Some(Enforced), &[Some(Enforced), Some(Permissive)], false), Some(Enforced));
        assert_eq!(mode(None, &[Some(Permissive); 2], false), Some(Permissive));
        assert_eq!(mode(None, &[None, Some(Permissive)], false), None);
    }
}
