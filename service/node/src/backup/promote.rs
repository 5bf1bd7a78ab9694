//! Makes the data directory of a new cluster from a standby's backup, which is read only once.

use holdfast_api::succession::{ContactView, HandoverRequest};
use holdfast_core::domain::RestoreKind;
use holdfast_storage::data_dir::Occupant;

use crate::backup::new_cluster::NewCluster;
use crate::backup::{BackupError, BackupItem, Manifest, Restoration, RestoreError, RestoreRequest, Unpacker};

/// A promotion whose backup is arriving. Dropping it removes what was written.
pub struct Promotion<'a> {
    request: &'a RestoreRequest<'a>,
    unpacker: Unpacker,
    /// It begins once the manifest is accepted.
    new: Option<NewCluster<'a>>,
    /// The id of the cluster in that manifest.
    source: String,
}

impl<'a> Promotion<'a> {
    pub fn new(request: &'a RestoreRequest<'a>) -> Self {
        Self { request, unpacker: Unpacker::default(), new: None, source: String::new() }
    }

    /// Verifies and stores the next bytes. Blocks.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        self.unpacker.push(bytes, |item| {
            if let BackupItem::Manifest(manifest) = &item {
                self.new = Some(begin(self.request, manifest)?);
                self.source.clone_from(&manifest.cluster_id);
            }
            self.new.as_ref().map_or(Ok(()), |new| new.write(&item))
        })
    }

    /// Returns the request that names this copy as a successor, once the manifest has arrived.
    pub fn handover(&self) -> Option<HandoverRequest> {
        Some(HandoverRequest::new(self.source.clone(), self.new.as_ref()?.as_successor()))
    }

    /// Records how a copy that is promoted by force can retire the primary.
    pub fn set_contact(&mut self, ContactView { ca, tls_name, secret, .. }: ContactView) {
        if let Some(new) = &mut self.new {
            new.source.ca = ca;
            new.source.tls_name = tls_name;
            new.source.secret = secret;
        }
    }

    /// Completes the directory. Blocks.
    pub fn finish(self) -> Result<Restoration, RestoreError> {
        let backup = self.unpacker.finish()?;
        let new = self.new.ok_or(BackupError::Foreign)?;
        let restoration = new.finish_copy(Some(&backup.manifest), backup.sha256)?;
        Ok(Restoration { backup: Some(backup), ..restoration })
    }
}

fn begin<'a>(request: &'a RestoreRequest<'a>, manifest: &Manifest) -> Result<NewCluster<'a>, RestoreError> {
    manifest.check_readable()?;
    let standby = manifest.standby.as_ref().ok_or(RestoreError::NoStandby)?;
    if let Some(successor) = manifest.successor.as_ref().filter(|_| request.kind == RestoreKind::Switchover) {
        return Err(RestoreError::HasSuccessor { successor: successor.cluster_id.clone() });
    }
    if request.kind == RestoreKind::Switchover && !manifest.retired {
        // The key and the directory are checked first, because no lease is renewed once the primary is retired.
        request.check_encryption(manifest.encrypted_at_rest)?;
        return Err(match Occupant::of(request.data_dir)? {
            Some(occupant) => RestoreError::Taken(occupant),
            None => RestoreError::NotRetired { cluster_id: manifest.cluster_id.clone() },
        });
    }
    let mut new = NewCluster::begin(request, manifest.encrypted_at_rest)?;
    if request.kind != RestoreKind::Switchover {
        new.source.endpoints.clone_from(&standby.endpoints);
    }
    Ok(new)
}
