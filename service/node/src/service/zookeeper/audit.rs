//! Audits ZooKeeper requests, whose errors are part of a successful result.

use holdfast_auth::audit::Outcome;
use holdfast_core::domain::{TreeAction, TreeCommand, ZnodeOp, ZnodeOutcome, ZnodeRead};
use holdfast_core::znode::Code;
use holdfast_core::{NamespaceName, Revision};

use super::session::ReadResults;
use crate::service::authorization::AuditedRequest;
use crate::service::request::Znodes;

const fn outcome(code: Code, revision: Revision) -> Outcome<'static> {
    match code {
        Code::OK => Outcome::Ok(Some(revision)),
        Code::NO_AUTH => Outcome::Denied("the ACL of a znode does not allow it"),
        Code::QUOTA_EXCEEDED => Outcome::Denied("it would exceed the quota of the namespace"),
        _ => Outcome::Failed,
    }
}

impl AuditedRequest<'_> {
    /// Records each of the requests that shared a log entry.
    pub(in crate::service) fn finish_znode_writes(
        mut self,
        command: &TreeCommand,
        outcomes: &[ZnodeOutcome],
    ) {
        let TreeAction::Write { requests, .. } = &command.action else { return };
        for (ops, ZnodeOutcome { revision, result }) in requests.iter().zip(outcomes) {
            let code = result.as_ref().err().map_or(Code::OK, |(_, code)| *code);
            self.finish_part(
                &Znodes(&command.namespace, ops.iter().map(ZnodeOp::path)),
                outcome(code, *revision),
            );
        }
    }

    /// Records the reads of one request, with a line for each outcome that occurs.
    pub(super) fn finish_znode_reads(
        mut self,
        namespace: &NamespaceName,
        reads: &[(ZnodeRead, String)],
        results: &ReadResults,
    ) {
        let codes = results.value.iter().map(|result| result.as_ref().err().copied().unwrap_or(Code::OK));
        let outcomes = codes.map(|code| outcome(code, results.revision));
        for wanted in [Code::OK, Code::NO_AUTH, Code::NO_NODE].map(|code| outcome(code, results.revision)) {
            let matching = reads.iter().zip(outcomes.clone()).filter(|(_, found)| *found == wanted);
            let paths = matching.map(|((_, path), _)| path.as_str());
            if paths.clone().next().is_some() {
                self.finish_part(&Znodes(namespace, paths), wanted);
            }
        }
    }
}
