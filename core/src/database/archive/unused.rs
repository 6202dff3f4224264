//! Finds and deletes the objects that nothing uses.
//!
//! ```text
//!   list objects ──▶ read those in the stubs ──▶ get each replica's prefixes ──▶ delete listed, unused objects
//! ```
//!
//! A prefix is the common start of the object names of one segment. The order protects a segment that moves meanwhile:
//! its objects are either not in the list, or its replica reports its prefix.

use std::collections::BTreeMap;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::taking::has;
use crate::archive::{Archive, Place};
use crate::collection::Status;
use crate::database::archive::ArchiveManager;
use crate::disk::fields::fields;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::supervision;
use crate::ledger::outdated_names;
use crate::shard::Shard;
use crate::shard::environment::level::Level;
use crate::sorting::ColdSort;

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
pub struct Uses {
    shelves: Vec<u64>,
    /// The addresses of their object stores.
    places: Vec<String>,
    /// The number of objects that were read.
    checked: u64,
}

fields!(Uses { shelves, places, checked });

/// The objects in one folder of an object store.
struct Listed {
    place: Arc<Place>,
    folder: String,
    /// The name and the length of each object. Leftovers of interrupted writes and deletions have no length.
    shelves: BTreeMap<String, Vec<(String, Option<u64>)>>,
}

fn hash(address: &str, shelf: &str) -> u64 {
    xxh3_64(format!("{address}\n{shelf}").as_bytes())
}

pub(super) fn check_any(folders: &[(Arc<Place>, String)]) -> Result<()> {
    match folders.is_empty() {
        true => Err(Error::new(Code::PreconditionFailed, "the database has no archive")),
        false => Ok(()),
    }
}

fn parent(name: &str) -> &str {
    name.rsplit_once('/').map_or("", |(parent, _)| parent)
}

impl Uses {
    /// Adds the prefixes in the stubs of `shard`. With `may_move`, also those to which its local segments would move.
    pub(crate) fn add_shelves(&mut self, shard: &Shard, may_move: bool) -> Result<()> {
        let archive = &shard.env.archive;
        let state = shard.snapshot();
        let own = &archive.settings().place;
        let may_move = may_move && archive.settings().moves_segments();
        for view in state.collections.values().filter(|it| it.descriptor.status != Status::Moved) {
            if view.descriptor.status == Status::Arriving {
                let detail = format!(
                    "collection {:?} is moving between groups; try again later",
                    view.descriptor.name
                );
                return Err(Error::new(Code::Unavailable, detail));
            }
            for shelf in view.collection.ledger.shelves()? {
                // Readers prefer the configured store if it has the prefix.
                let also = (may_move || shelf.address.is_some()).then_some(own);
                for address in shelf.address.iter().chain(also) {
                    self.insert(
                        address,
                        &format!("{}/{}", archive.folder(view.collection.id), shelf.name),
                    );
                }
            }
        }
        Ok(())
    }

    /// Reads the objects in the stubs of `shard`, and adds their prefixes. With `repairs`, an older generation
    /// replaces a lost one.
    pub(crate) fn add_checked(&mut self, shard: &Shard, mends: bool) -> Result<()> {
        let state = shard.snapshot();
        let cancel = || supervision::check_rights().and_then(|()| shard.env.check_not_stopping());
        for view in state.collections.values().filter(|it| it.descriptor.status.is_complete()) {
            let (shelves, count) = view.collection.ledger.check_objects(mends, &cancel)?;
            for shelf in shelves {
                let folder =
                    format!("{}/{}", shard.env.archive.folder(view.collection.id), shelf.name);
                self.insert(&shelf.address.unwrap_or_default(), &folder);
            }
            self.checked += count;
        }
        Ok(())
    }

    /// Adds the usage of other replicas.
    #[cfg(all(feature = "cluster", feature = "client"))]
    pub(crate) fn add(&mut self, other: Uses) {
        self.shelves.extend(other.shelves);
        self.places.extend(other.places);
        self.checked += other.checked;
    }

    fn insert(&mut self, address: &str, shelf: &str) {
        self.shelves.push(hash(address, shelf));
        if !self.has_place(address) {
            self.places.push(address.to_owned());
        }
    }

    pub(super) fn has_place(&self, address: &str) -> bool {
        self.places.iter().any(|it| it == address)
    }

    fn sorted(mut self) -> Uses {
        self.shelves.cold_sort();
        self
    }

    fn contains(&self, place: &Place, shelf: &str) -> bool {
        self.shelves.binary_search(&hash(place.address(), shelf)).is_ok()
    }
}

impl Listed {
    fn read(place: &Arc<Place>, folder: &str) -> Result<Listed> {
        let objects = place.list(folder)?.into_iter().map(|(name, bytes)| (name, Some(bytes)));
        let remains = place.remains(folder)?.into_iter().map(|name| (name, None));
        let mut shelves = BTreeMap::<String, Vec<_>>::new();
        for entry in objects.chain(remains) {
            shelves.entry(parent(&entry.0).to_owned()).or_default().push(entry);
        }
        // A prefix is in the folder of a collection, and its name begins with a position. Another database may have
        // its archive here too.
        let has_position = |shelf: &str| {
            shelf
                .rsplit('/')
                .next()
                .and_then(|it| it.get(..20))
                .is_some_and(|it| it.parse::<u64>().is_ok())
        };
        shelves.retain(|shelf, _| parent(parent(shelf)) == folder && has_position(shelf));
        Ok(Listed { place: place.clone(), folder: folder.to_owned(), shelves })
    }

    /// Keeps only the unused objects. Under a used prefix, an object is unused only if the objects in its stub were
    /// read.
    fn keep_unused(&mut self, used: &Uses, checked: &Uses) {
        for (shelf, entries) in &mut self.shelves {
            if checked.contains(&self.place, shelf) {
                let names: Vec<&str> =
                    entries.iter().filter(|it| it.1.is_some()).map(|it| it.0.as_str()).collect();
                let outdated: Vec<String> =
                    outdated_names(&names).into_iter().map(str::to_owned).collect();
                entries.retain(|(name, bytes)| bytes.is_none() || outdated.contains(name));
            } else if used.contains(&self.place, shelf) {
                entries.clear();
            }
        }
        self.shelves.retain(|_, entries| !entries.is_empty());
    }

    fn summary(&self) -> impl Iterator<Item = UnusedObjects> {
        let mut all = BTreeMap::<&str, UnusedObjects>::new();
        for (shelf, entries) in &self.shelves {
            let folder = self.place.path(parent(shelf)).display().to_string();
            let sum =
                all.entry(parent(shelf)).or_insert(UnusedObjects { folder, objects: 0, bytes: 0 });
            sum.objects += entries.len() as u64;
            sum.bytes += entries.iter().filter_map(|(_, bytes)| *bytes).sum::<u64>();
        }
        all.into_values()
    }

    fn delete(&self, archive: &Archive) -> Result<()> {
        self.shelves.values().try_for_each(|entries| {
            supervision::check_rights()?;
            archive.check_owner(&self.place, &self.folder)?;
            entries.iter().try_for_each(|(name, _)| self.place.delete(name))
        })
    }
}

impl ArchiveManager<'_> {
    /// Takes the ownership of the archive, or deletes its unused objects, as `options` say.
    ///
    /// - `precondition_failed`: the database has no archive, or does not own it;
    /// - `corrupt`: a used object is missing or damaged, so nothing is deleted;
    /// - `unavailable`: the archive or a node does not respond.
    pub fn tend(&self, options: &ArchiveOptions) -> Result<ArchiveReport> {
        self.scope.check_writable()?;
        let ArchiveOptions { take_over, folder, clean, confirm } = options;
        if !clean && (!take_over || *confirm || folder.is_some()) || folder.is_some() && !take_over
        {
            return Err(Error::invalid(
                "give take_over or clean; folder needs both, and confirm needs clean",
            ));
        }
        let levels = &self.shard.env.levels;
        levels.check_all_read(Level::OwnedArchives, "taking over or cleaning the archive")?;
        let mut report = ArchiveReport::default();
        if *take_over && folder.is_none() {
            self.take_over(&mut report)?;
        }
        if *clean {
            self.clean(folder.as_deref(), *confirm, &mut report)?;
        }
        self.note_inherited(*confirm, &mut report).map(|()| report)
    }

    /// The folders in which this database has or can have objects.
    pub(super) fn folders(&self) -> Result<Vec<(Arc<Place>, String)>> {
        let archive = &self.shard.env.archive;
        let mut uses = Uses::default();
        let mut all = archive.claimed()?;
        let own = archive.own_folder();
        self.scope.all_shards().iter().try_for_each(|shard| uses.add_shelves(shard, false))?;
        for address in uses.places.iter().filter(|address| !address.is_empty()) {
            if !all.iter().any(|(place, folder)| place.address() == address && *folder == own) {
                all.push((archive.place(address), own.clone()));
            }
        }
        Ok(all)
    }

    fn clean(
        &self,
        given_up: Option<&str>,
        deletes: bool,
        report: &mut ArchiveReport,
    ) -> Result<()> {
        // Choose the folders, and list their objects.
        let archive = &self.shard.env.archive;
        let shards = self.scope.all_shards();
        let mut folders = self.folders()?;
        let given_up = Vec::from_iter(given_up.map(|name| self.given_up(name)).transpose()?);
        folders.retain(|(place, folder)| !has(&given_up, place, folder));
        folders.extend(given_up.clone());
        if archive.inherited()?.is_empty() {
            check_any(&folders)?;
        }
        let list = |(place, folder): &(Arc<Place>, String)| {
            (!has(&given_up, place, folder))
                .then(|| archive.check_owner(place, folder))
                .transpose()?;
            Listed::read(place, folder)
        };
        let listed: Vec<_> = folders.iter().map(list).collect();
        // Find out which objects are in use. In a cluster, this needs all groups.
        let uses = |checks: bool| match self.scope.other_groups() {
            Some(others) => others.archive_uses(checks.then_some(deletes)).map(Uses::sorted),
            None if self.shard.is_replica() => Err(Error::new(
                Code::Unavailable,
                "only a running cluster knows which objects its nodes use",
            )),
            None => {
                let mut uses = Uses::default();
                let mut add = |shard| {
                    if checks {
                        uses.add_checked(shard, deletes)
                    } else {
                        uses.add_shelves(shard, false)
                    }
                };
                shards.iter().try_for_each(|shard| add(shard)).map(|()| uses.sorted())
            }
        };
        let checked = uses(true).map_err(|error| error.note("nothing was deleted"))?;
        // The nodes of a cluster report the prefixes to which they can move segments. A single database stops moving.
        let _stopped: Vec<_> = shards
            .iter()
            .filter(|it| !it.is_replica())
            .map(|it| it.archiver.stop_moves())
            .collect();
        let used = uses(false)?;
        report.checked = checked.checked;

        // Report the unused objects of each folder, and delete them if the caller has confirmed
        // this.
        let own = archive.own_folder();
        let settings = archive.settings();
        for ((place, folder), listed) in folders.iter().zip(listed) {
            let is_given_up = has(&given_up, place, folder);
            let is_needed = *folder == own
                && (used.has_place(place.address())
                    || settings.moves_segments() && settings.place == place.address());
            let mut listed = match listed {
                Err(error) if is_needed || error.code() == Code::Closed => return Err(error),
                Err(error) => {
                    let end = if place.address() == settings.place {
                        "remove it from the settings"
                    } else if deletes {
                        "it is forgotten"
                    } else {
                        "a confirmation makes the database forget it"
                    };
                    report.notes.push(format!(
                        "nothing in {} is used, but it cannot be cleaned ({}); {end}, and erasures do not reach its objects then",
                        place.path(folder).display(),
                        error.detail()
                    ));
                    (deletes && is_given_up).then(|| archive.succeed(place, folder)).transpose()?;
                    deletes.then(|| archive.give_up(place, folder, false)).transpose()?;
                    continue;
                }
                Ok(listed) => listed,
            };
            // An object store can have a second address, for example by a link. Its objects must not count as unused
            // under one of them.
            let mut others = used
                .places
                .iter()
                .filter(|it| !it.is_empty() && *it != place.address() && *folder == own);
            let is_alias = others.try_fold(false, |found, it| {
                Ok::<_, Error>(found || archive.is_same_place(place, &archive.place(it), folder)?)
            })?;
            if is_alias {
                listed.shelves.clear();
            }
            listed.keep_unused(&used, &checked);
            report.unused.extend(listed.summary());
            if is_given_up && let Some(time_us) = archive.last_use_us(place, folder)? {
                let time = Timestamp::from_micros(time_us);
                report.notes.push(format!("the database that owns {folder} was running at {time}; without these objects, it lacks all archived records"));
            }
            if deletes {
                is_given_up.then(|| archive.take_over(place, folder)).transpose()?;
                listed.delete(archive)?;
                (!is_needed).then(|| archive.give_up(place, folder, !is_alias)).transpose()?;
            }
        }
        // Warn about backups and copies that may still need the objects.
        report.is_deleted = deletes;
        if !report.unused.is_empty() {
            report.notes.push("older backups with references may need these objects; make a new backup before they are deleted".to_owned());
        }
        self.note_other_copies(&folders, report)
    }
}
