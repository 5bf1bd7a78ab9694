//! `holdfast cluster encryption`: shows the keys of the members, and waits for a change of the key.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use holdfast_api::encryption::{EncryptionState, EncryptionView, MemberEncryptionView};
use holdfast_api::terminal::printable;
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_runtime::keys::KeyRing;
use tokio::time::{Instant, sleep};

use crate::membership::ClusterClient;
use crate::output::{self, Format};
use crate::progress::ProgressLine;

const WHAT: &str = "get the status of encryption";
const POLL_PERIOD: Duration = Duration::from_millis(500);
/// A node notices a change of its key file within two seconds. Until then, it reports the earlier keys.
const RELOAD_TIME: Duration = Duration::from_secs(3);

/// The flags of `holdfast cluster encryption`.
#[derive(Debug, Args)]
pub(crate) struct EncryptionArgs {
    /// Wait until no member has plaintext or needs an old key. It has no time limit
    #[arg(long)]
    wait: bool,
    /// Copy of the new key file. Its first key is the one to wait for, however long the file takes to reach the members. The keys
    /// are not sent anywhere
    #[arg(long, value_name = "PATH")]
    encryption_key_file: Option<PathBuf>,
}

pub(crate) async fn run(cluster: &ClusterClient, args: EncryptionArgs, output: Format) -> Result<(), Fatal> {
    let EncryptionArgs { wait, encryption_key_file } = args;
    let file = encryption_key_file.map(|path| KeyRing::read("encryption-key-file", &path)).transpose()?;
    let file = file.as_ref().map(KeyRing::fingerprints).unwrap_or_default();
    let mut view = fetch(cluster).await?;
    if wait {
        view = wait_until_complete(cluster, view, file.first()).await?;
    }
    output::result(output, &view, |view| show(view, &file))
}

async fn fetch(cluster: &ClusterClient) -> Result<EncryptionView, Fatal> {
    let view = cluster.client().cluster_encryption().await.map_err(|error| cluster.failed(WHAT, &error))?;
    if view.value.members.is_empty() {
        let advice = "use the endpoint of a member, or run `holdfast cluster bootstrap`";
        return Err(cluster.refused(ExitReason::Conflict, WHAT, "the node is not in a cluster", advice));
    }
    Ok(view.value)
}

async fn wait_until_complete(
    cluster: &ClusterClient,
    mut view: EncryptionView,
    key: Option<&String>,
) -> Result<EncryptionView, Fatal> {
    let began = Instant::now();
    let mut progress = ProgressLine::start();
    loop {
        if key.is_none() && view.members.iter().all(|member| member.state == EncryptionState::NoKey) {
            let advice = "restart the members one at a time with --encryption-key-file";
            return Err(cluster.refused(
                ExitReason::Conflict,
                "wait for encryption",
                "no member has a key",
                advice,
            ));
        }
        match obstacle(&view, key) {
            Some(obstacle) => progress.update(&printable(&obstacle), None),
            None if key.is_some() || began.elapsed() >= RELOAD_TIME => return Ok(view),
            None => {}
        }
        sleep(POLL_PERIOD).await;
        view = match fetch(cluster).await {
            // The members may be restarting to get their key.
            Err(error) if error.exit == ExitReason::Unavailable => {
                progress.update("no endpoint responds", None);
                view.complete = false;
                view
            }
            fetched => fetched?,
        };
    }
}

/// Describes the first reason why the members do not need `key` alone, or else their wanted key alone.
fn obstacle(view: &EncryptionView, key: Option<&String>) -> Option<String> {
    if let Some(key) = key.filter(|key| Some(*key) != view.wanted_key.as_ref()) {
        return Some(format!("the members' key files do not begin with {key} yet"));
    }
    let first = view.unfinished().first().map(|member| member.detail.clone());
    (!view.complete).then(|| first.unwrap_or_else(|| "no endpoint responds".to_owned()))
}

/// Adds what `holdfast cluster health` has to say about encryption. A rollout of key files passes through states that block the
/// change, and waits for a healthy cluster in each. So a blocked change is a problem only if every member has a key and none is used.
pub(crate) fn judge(view: &EncryptionView, problems: &mut Vec<String>, warnings: &mut Vec<String>) {
    let lacking = view.members.iter().filter(|member| member.state == EncryptionState::KeyMissing);
    problems.extend(lacking.map(|member| member.detail.clone()));
    let unfinished = view.unfinished();
    let Some(first) = unfinished.first().filter(|_| view.wanted_key.is_some()) else { return };
    let MemberEncryptionView { state, detail, .. } = first;
    // A member that is down or lacks a needed key is a problem already.
    if view.key.is_some() && matches!(state, EncryptionState::Unreachable | EncryptionState::KeyMissing) {
        return;
    }
    if view.key.is_some() {
        warnings.push(format!("the change of the encryption key is not complete: {detail}"));
        return;
    }
    let is_blocked = matches!(state, EncryptionState::KeyDiffers | EncryptionState::NoSpace);
    let list = if is_blocked { problems } else { warnings };
    list.push(format!("members have an encryption key, but the cluster stores plaintext: {detail}"));
}

fn show(view: &EncryptionView, file: &[String]) -> Result<(), Fatal> {
    let key = view.key.as_deref().unwrap_or("none");
    output::line(&format!("key       {}", printable(key)))?;
    for (position, key) in file.iter().enumerate() {
        output::line(&format!("file      {key} is key {} of --encryption-key-file", position + 1))?;
    }
    output::line("")?;

    let list = |keys: &[String]| if keys.is_empty() { "-".to_owned() } else { keys.join(",") };
    let row = |member: &MemberEncryptionView| {
        let plaintext = match (&member.state, member.plaintext) {
            (EncryptionState::Unreachable, _) => "-",
            (_, true) => "yes",
            (_, false) => "no",
        };
        let state = member.state.to_string();
        vec![member.name.clone(), state, plaintext.to_owned(), list(&member.keys), list(&member.needed_keys)]
    };
    output::table(
        &["NAME", "STATE", "PLAINTEXT", "KEYS", "NEEDS"],
        &view.members.iter().map(row).collect::<Vec<_>>(),
    )?;
    output::line("")?;
    verdict(view, file).iter().try_for_each(|line| output::line(&printable(line)))
}

/// Says which keys must stay in the files.
fn verdict(view: &EncryptionView, file: &[String]) -> Vec<String> {
    let Some(wanted) = view.wanted_key.as_ref().or(file.first()) else {
        return vec!["Encryption is off: no member has reported a key.".to_owned()];
    };
    let Some(obstacle) = obstacle(view, file.first()) else {
        let mut others: Vec<_> = view.members.iter().flat_map(|member| &member.keys).cloned().collect();
        others.retain(|key| key != wanted);
        others.sort();
        others.dedup();
        let removable = (!others.is_empty())
            .then(|| format!("You may remove {} from the key files.", others.join(" and ")));
        return [format!("All members are encrypted with {wanted}, which must stay.")]
            .into_iter()
            .chain(removable)
            .collect();
    };
    let details = view
        .unfinished()
        .into_iter()
        .map(|member| member.detail.clone())
        .filter(|detail| *detail != obstacle);
    let reasons = [obstacle.clone()].into_iter().chain(details).map(|reason| format!("  {reason}"));
    ["Remove no key yet:".to_owned()].into_iter().chain(reasons).collect()
}
