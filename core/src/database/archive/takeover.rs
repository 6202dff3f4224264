//! Takes the ownership of the archive, and names the objects that stay with other copies of the database.
//!
//! A *claim* records that a database folder uses a folder of an object store. It is *inherited* if it came
//! with a copy of that database folder. A *stub* is the local file that names the objects of an archived
//! segment.

use std::sync::Arc;

use super::garbage_collection::{ArchiveReport, ArchiveUsage, check_has_archive};
use crate::archive::{ArchiveStore, OWNER_FOLDER, OWNERSHIP_CLAIMS_FILE};
use crate::collection::CollectionStatus;
use crate::database::archive::ArchiveManager;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};

impl ArchiveManager<'_> {
    /// The addresses of the object stores from which archived segments are read. The configured store can have a copy
    /// of a segment.
    fn addresses_in_use(&self) -> Result<Vec<String>> {
        let archive = &self.shard.env.archive;
        let mut addresses = Vec::new();
        for state in self.group_handle.local_shards().iter().map(|shard| shard.snapshot()) {
            for view in state
                .collections
                .values()
                .filter(|it| it.descriptor.status != CollectionStatus::Moved)
            {
                for archive_prefix in view.collection.ledger.archive_prefixes()? {
                    let Some(address) = archive_prefix.address.filter(|it| !addresses.contains(it))
                    else {
                        continue;
                    };
                    let folder = format!(
                        "{}/{}",
                        archive.collection_folder(view.collection.id),
                        archive_prefix.name
                    );
                    let address = archive.locate_store(&address, &folder)?.address().to_owned();
                    if !addresses.contains(&address) {
                        addresses.push(address);
                    }
                }
            }
        }
        Ok(addresses)
    }

    /// Takes over the object stores that this database needs, and the former stores of the folders that have claimed
    /// these.
    pub(super) fn take_over(&self, report: &mut ArchiveReport) -> Result<()> {
        let archive = &self.shard.env.archive;
        let mut usage = ArchiveUsage::default();
        self.group_handle
            .local_shards()
            .iter()
            .try_for_each(|shard| usage.add_used_prefixes(shard, false))?;
        let mut folders = self.folders()?;
        let inherited_claims = archive.inherited_claims()?;
        // A copy of the database that has its own objects leaves the store named in its stubs to the original
        // database.
        let claimed_folders = archive.claimed_folders()?;
        let read_addresses = self.addresses_in_use()?;
        folders.retain(|(object_store, _)| {
            claimed_folders.iter().any(|it| it.0.address() == object_store.address())
                || read_addresses.iter().any(|it| it == object_store.address())
        });
        let (taken_over, other_claims): (Vec<_>, Vec<_>) = inherited_claims
            .iter()
            .partition(|it| contains_folder(&folders, &it.store, &it.folder));
        let former_folders = other_claims.iter().filter(|it| {
            taken_over.iter().any(|claim| claim.claimant_fingerprint == it.claimant_fingerprint)
        });
        folders.extend(former_folders.map(|it| (it.store.clone(), it.folder.clone())));
        if inherited_claims.is_empty() {
            check_has_archive(&folders)?;
        }
        for (object_store, folder) in folders.iter().filter(|it| it.1 == archive.database_folder())
        {
            let path = object_store.path(folder).display().to_string();
            let has_only_owner_folder = || {
                object_store
                    .list_folders(folder)
                    .is_ok_and(|subfolders| subfolders.iter().all(|it| it.ends_with(OWNER_FOLDER)))
            };
            if usage.uses_store(object_store.address()) && has_only_owner_folder() {
                report.notes.push(format!("{path} lacks all archived records; check that it is mounted, and that its endpoint is right"));
            }
            let configured_store_address = &archive.settings().place;
            report.notes.push(match archive.take_over(object_store, folder) {
                Ok(()) => format!("this database owns the objects in {path}; other copies of it cannot change them"),
                Err(error) if configured_store_address.is_empty() || object_store.address() == configured_store_address => return Err(error),
                Err(error) => format!("the former destination {} was not taken over: {}", object_store.address(), error.detail()),
            });
        }
        self.group_handle.local_shards().iter().for_each(|shard| shard.expedite_erasure_removals());
        Ok(())
    }

    /// Finds the archive folder of another copy of this database, with its object store. `name` is from an earlier
    /// report.
    pub(super) fn find_abandoned_folder(&self, name: &str) -> Result<(Arc<ArchiveStore>, String)> {
        let mut inherited = self.shard.env.archive.inherited_claims()?.into_iter();
        if let Some(found) = inherited.find(|it| it.store.path(&it.folder).as_os_str() == name) {
            return Ok((found.store, found.folder));
        }
        self.folders_of_copies()?.into_iter().find(|(_, it)| it == name).ok_or_else(|| {
            let detail = format!("the archive has no folder {name:?} of another copy of this database; `blockdb archive --clean` names them");
            Error::new(Code::NotFound, detail)
        })
    }

    /// The folders in the configured store that belong to the original of this database, or to one that was restored
    /// from it.
    fn folders_of_copies(&self) -> Result<Vec<(Arc<ArchiveStore>, String)>> {
        let archive = &self.shard.env.archive;
        let Some(object_store) = archive.configured_store() else { return Ok(Vec::new()) };
        let prefix = format!("{}-", self.shard.env.root_database_id);
        let own_folder = archive.database_folder();
        let others = object_store
            .list_folders("")?
            .into_iter()
            .filter(|it| it.starts_with(&prefix) && *it != own_folder);
        Ok(others.map(|folder| (object_store.clone(), folder)).collect())
    }

    /// Reports the object stores of the folder that this one was copied from. With `should_accept_loss`, a loss of their
    /// list is reported for the last time.
    pub(super) fn report_inherited_claims(
        &self,
        should_accept_loss: bool,
        report: &mut ArchiveReport,
    ) -> Result<()> {
        let archive = &self.shard.env.archive;
        for path in archive.inherited_claims()?.iter().map(|it| it.store.path(&it.folder)) {
            let path = path.display();
            report.notes.push(format!(
                "{path} stays with the folder that this one was copied or moved from, and erasures here do not reach it. If that \
                 database is given up, run `blockdb archive --clean --take-over '{path}'`"
            ));
        }
        if archive.has_lost_claims(should_accept_loss)? {
            report.notes.push(format!(
                "the file {OWNERSHIP_CLAIMS_FILE} was damaged, so erasures do not reach former destinations of the archive any more. If there are any, \
                 name each of them as the destination once, and take it over"
            ));
        }
        Ok(())
    }

    /// Reports the folders of other copies in the configured store, except `own_folders`.
    pub(super) fn report_other_copies(
        &self,
        own_folders: &[(Arc<ArchiveStore>, String)],
        report: &mut ArchiveReport,
    ) -> Result<()> {
        for (object_store, folder) in self
            .folders_of_copies()?
            .iter()
            .filter(|(_, it)| own_folders.iter().all(|own_folder| own_folder.1 != *it))
        {
            if object_store.list(folder)?.is_empty() {
                continue;
            }
            let last_use = self
                .shard
                .env
                .archive
                .last_use_us(object_store, folder)?
                .map(Timestamp::from_micros);
            report.notes.push(format!(
                "{} has the objects of another copy of this database{}, and erasures here do not reach them. If that copy is given up, \
                 add `--take-over {folder}`",
                object_store.path(folder).display(),
                last_use.map(|time| format!(", which was running at {time}")).unwrap_or_default()
            ));
        }
        Ok(())
    }
}

/// Whether `folders` has this one.
pub(super) fn contains_folder(
    folders: &[(Arc<ArchiveStore>, String)],
    object_store: &ArchiveStore,
    folder: &str,
) -> bool {
    folders.iter().any(|it| it.0.address() == object_store.address() && it.1 == folder)
}
