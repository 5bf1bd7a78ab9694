//! Replaces the admin token of a cluster that was open, because it has been sent without TLS. It is pure.
//!
//! Members accept every line of the token file, and clients send the first. The new token is appended, and becomes the
//! first only when all members accept it, so the operator is never locked out. Other lines are the user's, and stay.

use holdfast_api::text;
use holdfast_crds::cluster::TokenReplacement;
use holdfast_crds::names::SECRET_ADMIN_TOKEN;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;

use crate::members::secret_text;

/// Annotation on the keys Secret: the step in progress.
const ANNOTATION_STEP: &str = "holdfast.dev/admin-token-replacement";
/// Entry of the keys Secret with the token that is being added or removed. Members do not read it.
const SECRET_PROBE: &str = "admin-token-probe";

const fn name(step: TokenReplacement) -> &'static str {
    match step {
        TokenReplacement::Pending => "Pending",
        TokenReplacement::Adding => "Adding",
        TokenReplacement::Removing => "Removing",
    }
}

/// The admin tokens in the keys Secret, and the state of their replacement.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct AdminTokens {
    file: String,
    pub(super) step: Option<TokenReplacement>,
    /// The token that is being added or removed.
    pub(super) probe: Option<String>,
}

/// What a decision depends on.
#[derive(Debug, Clone, Copy)]
pub(super) struct TokenInputs<'a> {
    /// Whether a pod or the template is open.
    pub(super) is_exposed: bool,
    /// Whether every member has reported that it enforces.
    pub(super) is_enforced: bool,
    /// For each member, whether it accepts the probe, or `None` if it did not respond.
    pub(super) accepted: &'a [Option<bool>],
}

impl AdminTokens {
    pub(super) fn read(keys: &Secret) -> Option<Self> {
        let steps = [TokenReplacement::Pending, TokenReplacement::Adding, TokenReplacement::Removing];
        let annotated = keys.annotations().get(ANNOTATION_STEP).map(String::as_str);
        Some(Self {
            file: secret_text(keys, SECRET_ADMIN_TOKEN)?,
            step: steps.into_iter().find(|step| Some(name(*step)) == annotated),
            probe: secret_text(keys, SECRET_PROBE).map(|probe| probe.trim_end().to_owned()),
        })
    }

    /// Returns the keys Secret with these tokens.
    pub(super) fn written_to(&self, keys: &Secret) -> Secret {
        let mut keys = keys.clone();
        keys.annotations_mut().remove(ANNOTATION_STEP);
        keys.annotations_mut()
            .extend(self.step.map(|step| (ANNOTATION_STEP.to_owned(), name(step).to_owned())));
        let data = keys.data.get_or_insert_default();
        data.insert(SECRET_ADMIN_TOKEN.to_owned(), ByteString(self.file.clone().into_bytes()));
        data.remove(SECRET_PROBE);
        data.extend(
            self.probe.clone().map(|probe| (SECRET_PROBE.to_owned(), ByteString(probe.into_bytes()))),
        );
        keys
    }

    /// Returns the next state. `fresh` is an unused random token.
    pub(super) fn next(&self, inputs: TokenInputs<'_>, fresh: &str) -> Self {
        let TokenInputs { is_exposed, is_enforced, accepted } = inputs;
        let with_step = |step| Self { file: self.file.clone(), step, probe: None };
        if is_exposed {
            return with_step(Some(TokenReplacement::Pending));
        }
        let Some(step) = self.step.filter(|_| is_enforced) else { return self.clone() };
        let tokens: Vec<&str> = text::entries(&self.file).map(|(_, token)| token).collect();
        let all = |accepts| !accepted.is_empty() && accepted.iter().all(|one| *one == Some(accepts));
        match (step, self.probe.as_deref(), tokens.as_slice()) {
            (TokenReplacement::Adding, Some(new), [old, others @ ..]) if others.contains(&new) => {
                if !all(true) {
                    return self.clone();
                }
                let kept = others.iter().copied().filter(|token| *token != new && token != old);
                let file = [new].into_iter().chain(kept).map(|token| format!("{token}\n")).collect();
                Self { file, step: Some(TokenReplacement::Removing), probe: Some((*old).to_owned()) }
            }
            (TokenReplacement::Removing, Some(old), _) if !tokens.contains(&old) => {
                if all(false) {
                    with_step(None)
                } else {
                    self.clone()
                }
            }
            // The replacement starts, or starts again because a user has edited the file.
            (TokenReplacement::Pending | TokenReplacement::Adding | TokenReplacement::Removing, ..) => Self {
                file: format!("{}\n{fresh}\n", self.file.trim_end()),
                step: Some(TokenReplacement::Adding),
                probe: Some(fresh.to_owned()),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_crds::cluster::TokenReplacement::{self, Adding, Pending, Removing};
    use k8s_openapi::api::core::v1::Secret;

    use super::{AdminTokens, TokenInputs};

    /// Takes a step, and passes the result through a Secret as a restarted operator would read it.
    fn step(
        tokens: &AdminTokens,
        is_exposed: bool,
        is_enforced: bool,
        accepted: &[Option<bool>],
    ) -> AdminTokens {
        let next = tokens.next(TokenInputs { is_exposed, is_enforced, accepted }, "new");
        AdminTokens::read(&next.written_to(&tokens.written_to(&Secret::default()))).unwrap()
    }

    fn shown(tokens: &AdminTokens) -> (&str, Option<TokenReplacement>, Option<&str>) {
        (&tokens.file, tokens.step, tokens.probe.as_deref())
    }

    #[test]
    fn the_first_token_is_always_one_that_all_members_accept() {
        let first = AdminTokens { file: "# ops\nold\nteam\n".to_owned(), step: None, probe: None };
        assert!(step(&first, false, true, &[]) == first, "a token that was never exposed stays");
        let pending = step(&first, true, false, &[]);
        assert_eq!(shown(&pending), (&*first.file, Some(Pending), None));
        assert!(step(&pending, false, false, &[]) == pending);

        let adding = step(&pending, false, true, &[]);
        assert_eq!(shown(&adding), ("# ops\nold\nteam\nnew\n", Some(Adding), Some("new")));
        for late in [None, Some(false)] {
            assert!(step(&adding, false, true, &[Some(true), late]) == adding);
        }
        let removing = step(&adding, false, true, &[Some(true); 2]);
        assert_eq!(shown(&removing), ("new\nteam\n", Some(Removing), Some("old")));
        for late in [None, Some(true)] {
            assert!(step(&removing, false, true, &[Some(false), late]) == removing);
        }
        assert_eq!(shown(&step(&removing, false, true, &[Some(false); 2])), ("new\nteam\n", None, None));
    }

    #[test]
    fn an_edit_that_undoes_a_step_restarts_the_replacement() {
        for (at, probe) in [(Adding, "lost"), (Removing, "old")] {
            let edited =
                AdminTokens { file: "old".to_owned(), step: Some(at), probe: Some(probe.to_owned()) };
            assert_eq!(
                shown(&step(&edited, false, true, &[Some(true)])),
                ("old\nnew\n", Some(Adding), Some("new"))
            );
        }
    }
}
