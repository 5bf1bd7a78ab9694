//! Session ids that only one account can use. All accounts share the other ids, so one of them could take a predictable id first.

use holdfast_core::access::{Denial, Requester, Subject};
use holdfast_core::domain::{Command, Fault, LockCommand, Tables, View};

const MARKER: &str = "own:";
const KINDS: [&str; 4] = ["sa:", "token:", "cn:", "oidc:"];

/// Returns the account in an id of the form `own:ACCOUNT:NAME`. The name has no colon, so no account is the start of another.
fn account_in(id: &str) -> Option<&str> {
    let (account, _) = id.strip_prefix(MARKER)?.rsplit_once(':')?;
    KINDS.iter().any(|kind| account.starts_with(kind)).then_some(account)
}

/// Returns the account of a subject as an id spells it, which cannot have a slash.
fn account_of(subject: &Subject) -> String {
    let account = subject.account();
    let namespace = account.as_str().strip_suffix("/*").filter(|account| account.starts_with("sa:"));
    namespace.unwrap_or(account.as_str()).replacen('/', ":", 1)
}

/// Checks a command that would be the first to use a session id. Ending an unknown session does that too, because it leaves a
/// tombstone. From then on, the id has an owner.
pub(super) fn check_private_id(
    view: &View<'_, impl Tables>,
    requester: &Requester,
    command: &Command,
) -> Result<Result<(), Denial>, Fault> {
    let (Command::CreateSession { id, .. }
    | Command::EndSession { id }
    | Command::Lock(LockCommand::Forfeit { session: id })) = command.inner()
    else {
        return Ok(Ok(()));
    };
    let Some((subject, account)) = requester.subject().zip(account_in(id.as_str())) else {
        return Ok(Ok(()));
    };
    if account == account_of(subject) || view.session(id)?.is_some() {
        return Ok(Ok(()));
    }
    Ok(Err(Denial::NotOwner { subject: subject.clone(), session: Some(id.clone()) }))
}

#[cfg(test)]
mod tests {
    use super::{Subject, account_in, account_of};

    #[test]
    fn an_id_names_exactly_one_account() {
        for (subject, id) in [
            ("sa:shop/web", "own:sa:shop:worker-1"),
            ("token:a", "own:token:a:b"),
            ("token:a:b", "own:token:a:b:c"),
            ("oidc:okta/42", "own:oidc:okta:42:job"),
        ] {
            assert_eq!(account_in(id), Some(account_of(&Subject::new(subject).unwrap()).as_str()));
        }
        assert_eq!(["worker-1", "own:worker", "own:shop:worker"].map(account_in), [None; 3]);
    }
}
