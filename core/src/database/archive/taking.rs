//! Takes the ownership of the archive, and names the objects that stay with other copies of the database.

use std::sync::Arc;

use super::unused::{ArchiveReport, Uses, check_any};
use crate::archive::{CLAIMS_FILE, OWNER_FOLDER, Place};
use crate::collection::Status;
use crate::database::archive::ArchiveManager;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};

impl ArchiveManager<'_> {
    /// The addresses of the object stores from which archived segments are read. The configured store can have a copy
    /// of a segment.
    fn places_read(&self) -> Result<Vec<String>> {
        let archive = &self.shard.env.archive;
        let mut all = Vec::new();
        for state in self.scope.all_shards().iter().map(|shard| shard.snapshot()) {
            for view in
                state.collections.values().filter(|it| it.descriptor.status != Status::Moved)
            {
                for shelf in view.collection.ledger.shelves()? {
                    let Some(address) = shelf.address.filter(|it| !all.contains(it)) else {
                        continue;
                    };
                    let folder = format!("{}/{}", archive.folder(view.collection.id), shelf.name);
                    let address = archive.place_of(&address, &folder)?.address().to_owned();
                    if !all.contains(&address) {
                        all.push(address);
                    }
                }
            }
        }
        Ok(all)
    }

    /// Takes over the object stores that this database needs, and the former stores of the folders that have claimed
    /// these.
    pub(super) fn take_over(&self, report: &mut ArchiveReport) -> Result<()> {
        let archive = &self.shard.env.archive;
        let mut uses = Uses::default();
        self.scope.all_shards().iter().try_for_each(|shard| uses.add_shelves(shard, false))?;
        let mut folders = self.folders()?;
        let inherited = archive.inherited()?;
        // A copy of the database that has its own objects leaves the store named in its stubs to the original
        // database.
        let claimed = archive.claimed()?;
        let read = self.places_read()?;
        folders.retain(|(place, _)| {
            claimed.iter().any(|it| it.0.address() == place.address())
                || read.iter().any(|it| it == place.address())
        });
        let (taken, others): (Vec<_>, Vec<_>) =
            inherited.iter().partition(|it| has(&folders, &it.place, &it.folder));
        let former = others
            .iter()
            .filter(|it| taken.iter().any(|taken| taken.predecessor == it.predecessor));
        folders.extend(former.map(|it| (it.place.clone(), it.folder.clone())));
        if inherited.is_empty() {
            check_any(&folders)?;
        }
        for (place, folder) in folders.iter().filter(|it| it.1 == archive.own_folder()) {
            let path = place.path(folder).display().to_string();
            let is_empty = || {
                place
                    .folders(folder)
                    .is_ok_and(|all| all.iter().all(|it| it.ends_with(OWNER_FOLDER)))
            };
            if uses.has_place(place.address()) && is_empty() {
                report.notes.push(format!("{path} lacks all archived records; check that it is mounted, and that its endpoint is right"));
            }
            let own = &archive.settings().place;
            report.notes.push(match archive.take_over(place, folder) {
                Ok(()) => format!("this database owns the objects in {path}; other copies of it cannot change them"),
                Err(error) if own.is_empty() || place.address() == own => return Err(error),
                Err(error) => format!("the former destination {} was not taken over: {}", place.address(), error.detail()),
            });
        }
        self.scope.all_shards().iter().for_each(|shard| shard.hurry_removals());
        Ok(())
    }

    /// Finds the archive folder of another copy of this database, with its object store. `name` is from an earlier
    /// report.
    pub(super) fn given_up(&self, name: &str) -> Result<(Arc<Place>, String)> {
        let mut inherited = self.shard.env.archive.inherited()?.into_iter();
        if let Some(found) = inherited.find(|it| it.place.path(&it.folder).as_os_str() == name) {
            return Ok((found.place, found.folder));
        }
        self.other_copies()?.into_iter().find(|(_, it)| it == name).ok_or_else(|| {
            let detail = format!("the archive has no folder {name:?} of another copy of this database; `blockdb archive --clean` names them");
            Error::new(Code::NotFound, detail)
        })
    }

    /// The folders in the configured store that belong to the original of this database, or to one that was restored
    /// from it.
    fn other_copies(&self) -> Result<Vec<(Arc<Place>, String)>> {
        let archive = &self.shard.env.archive;
        let Some(place) = archive.own_place() else { return Ok(Vec::new()) };
        let prefix = format!("{}-", self.shard.env.root_id);
        let own = archive.own_folder();
        let others =
            place.folders("")?.into_iter().filter(|it| it.starts_with(&prefix) && *it != own);
        Ok(others.map(|folder| (place.clone(), folder)).collect())
    }

    /// Reports the object stores of the folder that this one was copied from. With `accepts_loss`, a loss of their
    /// list is reported for the last time.
    pub(super) fn note_inherited(&self, accepts: bool, report: &mut ArchiveReport) -> Result<()> {
        let archive = &self.shard.env.archive;
        for path in archive.inherited()?.iter().map(|it| it.place.path(&it.folder)) {
            let path = path.display();
            report.notes.push(format!(
                "{path} stays with the folder that this one was copied or moved from, and erasures here do not reach it. If that \
                 database is given up, run `blockdb archive --clean --take-over '{path}'`"
            ));
        }
        if archive.has_lost_claims(accepts)? {
            report.notes.push(format!(
                "the file {CLAIMS_FILE} was damaged, so erasures do not reach former destinations of the archive any more. If there are any, \
                 name each of them as the destination once, and take it over"
            ));
        }
        Ok(())
    }

    /// Reports the folders of other copies in the configured store, except `own_folders`.
    pub(super) fn note_other_copies(
        &self,
        own: &[(Arc<Place>, String)],
        report: &mut ArchiveReport,
    ) -> Result<()> {
        for (place, folder) in
            self.other_copies()?.iter().filter(|(_, it)| own.iter().all(|own| own.1 != *it))
        {
            if place.list(folder)?.is_empty() {
                continue;
            }
            let used =
                self.shard.env.archive.last_use_us(place, folder)?.map(Timestamp::from_micros);
            report.notes.push(format!(
                "{} has the objects of another copy of this database{}, and erasures here do not reach them. If that copy is given up, \
                 add `--take-over {folder}`",
                place.path(folder).display(),
                used.map(|time| format!(", which was running at {time}")).unwrap_or_default()
            ));
        }
        Ok(())
    }
}

/// Whether `folders` has this one.
pub(super) fn has(folders: &[(Arc<Place>, String)], place: &Place, folder: &str) -> bool {
    folders.iter().any(|it| it.0.address() == place.address() && it.1 == folder)
}
