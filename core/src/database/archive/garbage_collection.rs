//! Finds and deletes the objects that nothing uses.
//!
//! ```text
//!   list objects ──▶ read those in the stubs ──▶ get each replica's prefixes ──▶ delete listed, unused objects
//! ```
//!
//! A prefix is the common start of the object names of one segment. The order protects a segment that moves
//! meanwhile: its objects are either not in the list, or its replica reports its prefix.
//!
//! A *stub* is the local file that names the objects of an archived segment. A *claim* records that a
//! database folder uses a folder of an object store. It is *inherited* if it came with a copy of that
//! database folder.

use std::collections::BTreeMap;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::takeover::contains_folder;
use crate::archive::{Archive, ArchiveStore};
use crate::collection::CollectionStatus;
use crate::database::archive::ArchiveManager;
use crate::disk::fields::impl_binary_field;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::supervision;
use crate::ledger::outdated_object_names;
use crate::shard::Shard;
use crate::sorting::SizeOptimizedSort;

/// What to do with the archive of a database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ArchiveOptions {
    /// Make this database the owner of its objects. Other copies of it cannot change them any more.
    pub take_over: bool,
    /// With `take_over` and `clean`: the folder in the archive of another copy of this database that was given up, as the notes name
    /// it. Its objects count as unused, and only `confirm` takes them over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub folder: Option<String>,
    /// Find the objects that nothing uses, and read all others.
    pub clean: bool,
    /// With `clean`: delete the unused objects. Otherwise nothing is deleted.
    pub confirm: bool,
}

/// The result of work on the archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveReport {
    /// The number of used objects that were read and found intact.
    pub checked: u64,
    /// The objects that nothing uses, by the folders of their collections.
    pub unused: Vec<UnusedObjects>,
    /// Whether they were deleted.
    pub is_deleted: bool,
    /// What the caller should know, as sentences.
    pub notes: Vec<String>,
}

/// The unused objects of one collection in one place.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnusedObjects {
    /// The address of their folder.
    pub folder: String,
    /// Their number, with the files of interrupted writes and the versions of deleted objects.
    pub objects: u64,
    /// Their length, without such files and versions.
    pub bytes: u64,
}

/// The archive prefixes that replicas use, as hashes of their addresses. A collision only keeps an unused object.
#[derive(Clone, Debug, Default)]
pub struct ArchiveUsage {
    prefix_hashes: Vec<u64>,
    /// The addresses of their object stores.
    addresses: Vec<String>,
    /// The number of objects that were read.
    checked_objects: u64,
}

impl_binary_field!(ArchiveUsage { prefix_hashes, addresses, checked_objects });

/// The objects in one folder of an object store.
struct FolderListing {
    object_store: Arc<ArchiveStore>,
    folder: String,
    /// The name and the length of each object. Leftovers of interrupted writes and deletions have no length.
    objects_by_prefix: BTreeMap<String, Vec<(String, Option<u64>)>>,
}

fn prefix_hash(address: &str, prefix: &str) -> u64 {
    xxh3_64(format!("{address}\n{prefix}").as_bytes())
}

pub(super) fn check_has_archive(folders: &[(Arc<ArchiveStore>, String)]) -> Result<()> {
    match folders.is_empty() {
        true => Err(Error::new(Code::PreconditionFailed, "the database has no archive")),
        false => Ok(()),
    }
}

fn parent_folder(name: &str) -> &str {
    name.rsplit_once('/').map_or("", |(parent, _)| parent)
}

impl ArchiveUsage {
    /// Adds the prefixes in the stubs of `shard`. With `may_move`, also those to which its local segments would move.
    pub(crate) fn add_used_prefixes(&mut self, shard: &Shard, may_move: bool) -> Result<()> {
        let archive = &shard.env.archive;
        let state = shard.snapshot();
        let configured_address = &archive.settings().place;
        let may_move = may_move && archive.settings().moves_segments();
        for view in
            state.collections.values().filter(|it| it.descriptor.status != CollectionStatus::Moved)
        {
            if view.descriptor.status == CollectionStatus::MovingIn {
                let detail = format!(
                    "collection {:?} is moving between groups; try again later",
                    view.descriptor.name
                );
                return Err(Error::new(Code::Unavailable, detail));
            }
            for prefix in view.collection.ledger.archive_prefixes()? {
                // Readers prefer the configured store if it has the prefix.
                let extra_address =
                    (may_move || prefix.address.is_some()).then_some(configured_address);
                for address in prefix.address.iter().chain(extra_address) {
                    self.insert(
                        address,
                        &format!(
                            "{}/{}",
                            archive.collection_folder(view.collection.id),
                            prefix.name
                        ),
                    );
                }
            }
        }
        Ok(())
    }

    /// Reads the objects in the stubs of `shard`, and adds their prefixes. With `should_repair`, an older
    /// version of an object replaces a lost one.
    pub(crate) fn verify_and_add(&mut self, shard: &Shard, should_repair: bool) -> Result<()> {
        let state = shard.snapshot();
        let check_cancelled =
            || supervision::check_caller_rights().and_then(|()| shard.env.check_not_stopping());
        for view in state.collections.values().filter(|it| it.descriptor.status.has_all_leaves()) {
            let (prefixes, count) =
                view.collection.ledger.verify_archived_objects(should_repair, &check_cancelled)?;
            for prefix in prefixes {
                let folder = format!(
                    "{}/{}",
                    shard.env.archive.collection_folder(view.collection.id),
                    prefix.name
                );
                self.insert(&prefix.address.unwrap_or_default(), &folder);
            }
            self.checked_objects += count;
        }
        Ok(())
    }

    /// Adds the usage of other replicas.
    #[cfg(all(feature = "cluster", feature = "client"))]
    pub(crate) fn merge(&mut self, other: ArchiveUsage) {
        self.prefix_hashes.extend(other.prefix_hashes);
        self.addresses.extend(other.addresses);
        self.checked_objects += other.checked_objects;
    }

    fn insert(&mut self, address: &str, prefix: &str) {
        self.prefix_hashes.push(prefix_hash(address, prefix));
        if !self.uses_store(address) {
            self.addresses.push(address.to_owned());
        }
    }

    pub(super) fn uses_store(&self, address: &str) -> bool {
        self.addresses.iter().any(|it| it == address)
    }

    fn sorted(mut self) -> ArchiveUsage {
        self.prefix_hashes.size_optimized_sort();
        self
    }

    fn contains(&self, object_store: &ArchiveStore, prefix: &str) -> bool {
        self.prefix_hashes.binary_search(&prefix_hash(object_store.address(), prefix)).is_ok()
    }
}

impl FolderListing {
    fn read(object_store: &Arc<ArchiveStore>, folder: &str) -> Result<FolderListing> {
        let objects =
            object_store.list(folder)?.into_iter().map(|(name, bytes)| (name, Some(bytes)));
        let leftovers = object_store.list_leftovers(folder)?.into_iter().map(|name| (name, None));
        let mut prefixes = BTreeMap::<String, Vec<_>>::new();
        for entry in objects.chain(leftovers) {
            prefixes.entry(parent_folder(&entry.0).to_owned()).or_default().push(entry);
        }
        // A prefix is in the folder of a collection, and its name begins with a position. Another database may have
        // its archive here too.
        let has_position = |prefix: &str| {
            prefix
                .rsplit('/')
                .next()
                .and_then(|it| it.get(..20))
                .is_some_and(|it| it.parse::<u64>().is_ok())
        };
        prefixes.retain(|prefix, _| {
            parent_folder(parent_folder(prefix)) == folder && has_position(prefix)
        });
        Ok(FolderListing {
            object_store: object_store.clone(),
            folder: folder.to_owned(),
            objects_by_prefix: prefixes,
        })
    }

    /// Keeps only the unused objects. Under a used prefix, an object is unused only if the objects in its stub were
    /// read.
    fn retain_unused(&mut self, used_prefixes: &ArchiveUsage, verified_prefixes: &ArchiveUsage) {
        for (prefix, entries) in &mut self.objects_by_prefix {
            if verified_prefixes.contains(&self.object_store, prefix) {
                let names: Vec<&str> =
                    entries.iter().filter(|it| it.1.is_some()).map(|it| it.0.as_str()).collect();
                let outdated: Vec<String> =
                    outdated_object_names(&names).into_iter().map(str::to_owned).collect();
                entries.retain(|(name, bytes)| bytes.is_none() || outdated.contains(name));
            } else if used_prefixes.contains(&self.object_store, prefix) {
                entries.clear();
            }
        }
        self.objects_by_prefix.retain(|_, entries| !entries.is_empty());
    }

    fn unused_by_collection(&self) -> impl Iterator<Item = UnusedObjects> {
        let mut by_collection = BTreeMap::<&str, UnusedObjects>::new();
        for (prefix, entries) in &self.objects_by_prefix {
            let folder = self.object_store.path(parent_folder(prefix)).display().to_string();
            let totals = by_collection.entry(parent_folder(prefix)).or_insert(UnusedObjects {
                folder,
                objects: 0,
                bytes: 0,
            });
            totals.objects += entries.len() as u64;
            totals.bytes += entries.iter().filter_map(|(_, bytes)| *bytes).sum::<u64>();
        }
        by_collection.into_values()
    }

    fn delete(&self, archive: &Archive) -> Result<()> {
        self.objects_by_prefix.values().try_for_each(|entries| {
            supervision::check_caller_rights()?;
            archive.check_owner(&self.object_store, &self.folder)?;
            entries.iter().try_for_each(|(name, _)| self.object_store.delete(name))
        })
    }
}

impl ArchiveManager<'_> {
    /// Takes the ownership of the archive, or deletes its unused objects, as `options` say.
    ///
    /// - `precondition_failed`: the database has no archive, or does not own it;
    /// - `corrupt`: a used object is missing or damaged, so nothing is deleted;
    /// - `unavailable`: the archive or a node does not respond.
    pub fn take_over_or_clean(&self, options: &ArchiveOptions) -> Result<ArchiveReport> {
        self.group_handle.check_writable()?;
        let ArchiveOptions { take_over, folder, clean, confirm } = options;
        if !clean && (!take_over || *confirm || folder.is_some()) || folder.is_some() && !take_over
        {
            return Err(Error::invalid(
                "give take_over or clean; folder needs both, and confirm needs clean",
            ));
        }
        let mut report = ArchiveReport::default();
        if *take_over && folder.is_none() {
            self.take_over(&mut report)?;
        }
        if *clean {
            self.clean(folder.as_deref(), *confirm, &mut report)?;
        }
        self.report_inherited_claims(*confirm, &mut report).map(|()| report)
    }

    /// The folders in which this database has or can have objects.
    pub(super) fn folders(&self) -> Result<Vec<(Arc<ArchiveStore>, String)>> {
        let archive = &self.shard.env.archive;
        let mut usage = ArchiveUsage::default();
        let mut folders = archive.claimed_folders()?;
        let own_folder = archive.database_folder();
        self.group_handle
            .local_shards()
            .iter()
            .try_for_each(|shard| usage.add_used_prefixes(shard, false))?;
        for address in usage.addresses.iter().filter(|address| !address.is_empty()) {
            if !folders.iter().any(|(object_store, folder)| {
                object_store.address() == address && *folder == own_folder
            }) {
                folders.push((archive.store_at(address), own_folder.clone()));
            }
        }
        Ok(folders)
    }

    fn clean(
        &self,
        abandoned_folder_name: Option<&str>,
        should_delete: bool,
        report: &mut ArchiveReport,
    ) -> Result<()> {
        // Choose the folders, and list their objects.
        let archive = &self.shard.env.archive;
        let shards = self.group_handle.local_shards();
        let mut folders = self.folders()?;
        let abandoned_folders = Vec::from_iter(
            abandoned_folder_name.map(|name| self.find_abandoned_folder(name)).transpose()?,
        );
        folders.retain(|(object_store, folder)| {
            !contains_folder(&abandoned_folders, object_store, folder)
        });
        folders.extend(abandoned_folders.clone());
        if archive.inherited_claims()?.is_empty() {
            check_has_archive(&folders)?;
        }
        let list = |(object_store, folder): &(Arc<ArchiveStore>, String)| {
            (!contains_folder(&abandoned_folders, object_store, folder))
                .then(|| archive.check_owner(object_store, folder))
                .transpose()?;
            FolderListing::read(object_store, folder)
        };
        let listings: Vec<_> = folders.iter().map(list).collect();
        // Find out which objects are in use. In a cluster, this needs all groups.
        let collect_usage = |should_verify: bool| match self.group_handle.other_groups() {
            Some(other_groups) => other_groups
                .archive_usage(should_verify.then_some(should_delete))
                .map(ArchiveUsage::sorted),
            None if self.shard.is_replica() => Err(Error::new(
                Code::Unavailable,
                "only a running cluster knows which objects its nodes use",
            )),
            None => {
                let mut usage = ArchiveUsage::default();
                let mut add = |shard| {
                    if should_verify {
                        usage.verify_and_add(shard, should_delete)
                    } else {
                        usage.add_used_prefixes(shard, false)
                    }
                };
                shards.iter().try_for_each(|shard| add(shard)).map(|()| usage.sorted())
            }
        };
        let verified_prefixes =
            collect_usage(true).map_err(|error| error.note("nothing was deleted"))?;
        // The nodes of a cluster report the prefixes to which they can move segments. A single database stops moving.
        let _move_guards: Vec<_> = shards
            .iter()
            .filter(|it| !it.is_replica())
            .map(|it| it.archiver.pause_segment_moves())
            .collect();
        let used_prefixes = collect_usage(false)?;
        report.checked = verified_prefixes.checked_objects;

        // Report the unused objects of each folder, and delete them if the caller has confirmed
        // this.
        let own_folder = archive.database_folder();
        let settings = archive.settings();
        for ((object_store, folder), listing) in folders.iter().zip(listings) {
            let is_abandoned = contains_folder(&abandoned_folders, object_store, folder);
            let is_needed = *folder == own_folder
                && (used_prefixes.uses_store(object_store.address())
                    || settings.moves_segments() && settings.place == object_store.address());
            let mut listing = match listing {
                Err(error) if is_needed || error.code() == Code::Closed => return Err(error),
                Err(error) => {
                    let advice = if object_store.address() == settings.place {
                        "remove it from the settings"
                    } else if should_delete {
                        "it is forgotten"
                    } else {
                        "a confirmation makes the database forget it"
                    };
                    report.notes.push(format!(
                        "nothing in {} is used, but it cannot be cleaned ({}); {advice}, and erasures do not reach its objects then",
                        object_store.path(folder).display(),
                        error.detail()
                    ));
                    (should_delete && is_abandoned)
                        .then(|| archive.take_over_claim(object_store, folder))
                        .transpose()?;
                    should_delete
                        .then(|| archive.release_claim(object_store, folder, false))
                        .transpose()?;
                    continue;
                }
                Ok(listing) => listing,
            };
            // An object store can have a second address, for example by a link. Its objects must not count as unused
            // under one of them.
            let mut other_addresses = used_prefixes.addresses.iter().filter(|it| {
                !it.is_empty() && *it != object_store.address() && *folder == own_folder
            });
            let is_alias = other_addresses.try_fold(false, |found, it| {
                Ok::<_, Error>(
                    found || archive.is_same_store(object_store, &archive.store_at(it), folder)?,
                )
            })?;
            if is_alias {
                listing.objects_by_prefix.clear();
            }
            listing.retain_unused(&used_prefixes, &verified_prefixes);
            report.unused.extend(listing.unused_by_collection());
            if is_abandoned && let Some(time_us) = archive.last_use_us(object_store, folder)? {
                let time = Timestamp::from_micros(time_us);
                report.notes.push(format!("the database that owns {folder} was running at {time}; without these objects, it lacks all archived records"));
            }
            if should_delete {
                is_abandoned.then(|| archive.take_over(object_store, folder)).transpose()?;
                listing.delete(archive)?;
                (!is_needed)
                    .then(|| archive.release_claim(object_store, folder, !is_alias))
                    .transpose()?;
            }
        }
        // Warn about backups and copies that may still need the objects.
        report.is_deleted = should_delete;
        if !report.unused.is_empty() {
            report.notes.push("older backups with references may need these objects; make a new backup before they are deleted".to_owned());
        }
        self.report_other_copies(&folders, report)
    }
}
