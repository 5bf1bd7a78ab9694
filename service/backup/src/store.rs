//! Reads, lists and prunes the backups in a bucket.

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use futures_util::{StreamExt, TryStreamExt};
use holdfast_runtime::exit::{ExitReason, Fatal};
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use tokio_util::io::{StreamReader, SyncIoBridge};

use crate::client::connect;
use crate::error::store_error;
use crate::location::{BackupName, Location};

/// A client for one object or folder.
#[derive(Clone)]
pub struct Store {
    pub(crate) client: AmazonS3,
    /// The client for a bucket that requires checksum headers, unless `client` sends them.
    pub(crate) with_checksums: Option<AmazonS3>,
    /// Makes both clients complete an upload only if its object does not exist.
    pub(crate) is_exclusive: Arc<AtomicBool>,
    pub(crate) location: Location,
}

/// A backup in a folder.
#[derive(Debug)]
pub struct StoredBackup {
    /// Its object.
    pub location: Location,
    /// The facts in its name.
    pub name: BackupName,
    /// Its size in bytes.
    pub size: u64,
}

impl Store {
    /// Creates the client from the `AWS_*` variables, and obtains its credentials.
    ///
    /// # Errors
    /// [`Fatal`] if a variable is invalid or there are no credentials.
    pub async fn open(location: Location) -> Result<Self, Fatal> {
        let is_exclusive = Arc::default();
        let (client, with_checksums) = connect(&location.bucket, Arc::clone(&is_exclusive)).await?;
        Ok(Self { client, with_checksums, is_exclusive, location })
    }

    /// Starts downloading the object, and returns its size too. The reader blocks, so it must be used outside the
    /// runtime. Its errors wrap a [`Fatal`].
    pub async fn read(&self) -> Result<(impl Read + use<>, u64), Fatal> {
        if self.location.is_folder() {
            let why = "it is a folder; `holdfast backup list` shows the backups in it";
            return Err(Fatal::new(ExitReason::Usage, why));
        }
        let object = self.client.get(&self.location.path).await.map_err(|error| store_error(&error))?;
        let size = object.meta.size;
        let chunks = object.into_stream().map_err(|error| io::Error::other(store_error(&error)));
        Ok((SyncIoBridge::new(StreamReader::new(chunks)), size))
    }

    /// Returns the backups in the folder and its subfolders, the oldest first.
    pub async fn list(&self) -> Result<Vec<StoredBackup>, Fatal> {
        let mut objects = self.client.list(Some(&self.location.path));
        let mut backups = Vec::new();
        while let Some(object) = objects.next().await {
            let object = object.map_err(|error| store_error(&error))?;
            if let Some(name) = name_of(&object) {
                backups.push(StoredBackup {
                    name,
                    size: object.size,
                    location: self.location.object(object.location),
                });
            }
        }
        backups.sort_by_key(|backup| (backup.name.taken, backup.name.revision));
        Ok(backups)
    }

    /// Deletes the oldest backups of `verified`'s cluster from the folder, so that `keep` remain. Calls `deleted`
    /// for each.
    pub async fn prune(
        &self,
        verified: &BackupName,
        keep: usize,
        mut deleted: impl FnMut(Location),
    ) -> Result<(), Fatal> {
        let folder = self.client.list_with_delimiter(Some(&self.location.path)).await;
        let names = folder.map_err(|error| store_error(&error))?.objects.iter().filter_map(name_of).collect();
        for name in verified.expired(names, keep) {
            let path = self.path_of(&name);
            match self.client.delete(&path).await {
                Ok(()) => deleted(self.location.object(path)),
                // A concurrent run has deleted it. Amazon S3 reports success then, but other stores do not.
                Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(store_error(&error)),
            }
        }
        Ok(())
    }

    /// Returns the path of a backup in the folder.
    pub(crate) fn path_of(&self, name: &BackupName) -> Path {
        self.location.path.clone().join(name.to_string())
    }
}

fn name_of(object: &ObjectMeta) -> Option<BackupName> {
    BackupName::parse(object.location.filename()?)
}
