//! Replaces objects by their next generation: without erased documents, or with a new key. `erasure/` does the same
//! for local files.
//!
//! This covers all objects in the folder of the collection, including those that no stub names. A *stub* is
//! the file that replaces an archived segment, and lists its objects. Objects without one come from another
//! replica, from a cancelled upload, or from an unarchived segment.

use std::collections::BTreeSet;

use super::object::StubObject;
use super::prefix::{
    ArchivePrefix, GenerationListing, ObjectRequirements, newest_generation, older_generations,
    prefix_name,
};
use super::stub::Stub;
use super::{ArchiveDestination, ArchivedSegments};
use crate::archive::ArchiveStore;
use crate::error::{Code, Error, Result};
use crate::host::cancel::Cancellation;
use crate::ledger::Ledger;
use crate::proof::Positions;

const OBJECT_REAPPEARED_MESSAGE: &str = "this object is from before an erasure, and has the erased documents; `blockdb archive --clean --yes` removes them";

/// A request to remove documents from the objects of a ledger, or to renew their keys.
pub struct ObjectRewrite<'a> {
    /// The documents to remove: the hidden records, or all leaves for a purge.
    pub to_erase: &'a Positions,
    /// Whether objects without the master key of the folder must get a new key.
    pub should_renew_keys: bool,
    /// Further locations that can have objects of the ledger, besides those in its stubs.
    pub destinations: &'a [ArchiveDestination],
    /// Whether this replica creates and deletes objects. Otherwise it only takes those that another one has made.
    pub may_write: bool,
    /// Called after each segment. An error ends the work.
    pub cancel: &'a dyn Cancellation,
}

impl ObjectRewrite<'_> {
    fn affects(&self, first_seq: u64, end_seq: u64) -> bool {
        self.should_renew_keys || self.to_erase.overlaps(first_seq, end_seq)
    }
}

impl Ledger {
    /// Applies `rewrite`, and names the new objects in the stubs. Returns false if work is left for a replica that
    /// may write.
    ///
    /// Returns `corrupt` if a damaged object keeps its documents. The other objects lose theirs.
    pub fn rewrite_objects(&self, rewrite: &ObjectRewrite<'_>) -> Result<bool> {
        let archived = self.files.archived_segments();
        for destination in rewrite.destinations {
            let archive = archived.archive()?;
            let mount_check = archive.back_off_on_outage(
                archive.check_mounted(&destination.object_store, &destination.folder),
            );
            mount_check.map_err(|error| {
                archived.add_former_store_hint(&destination.object_store, error)
            })?;
        }
        let mut is_done = true;
        let mut first_corruption = Ok(());
        let mut own_prefixes = BTreeSet::new();
        let mut record_result = |result: Result<bool>| {
            match result {
                Err(error) if error.code() == Code::Corrupt && first_corruption.is_ok() => {
                    first_corruption = Err(error)
                }
                Err(error) if error.code() == Code::Corrupt => {}
                result => is_done &= archived.archive()?.back_off_on_outage(result)?,
            }
            rewrite.cancel.check()
        };
        for index in 0..self.position().segment_number.saturating_sub(1) as usize {
            record_result(archived.rewrite_segment(index, rewrite, &mut own_prefixes))?;
        }
        // The segments of other replicas can end at other blocks.
        for destination in rewrite.destinations {
            archived.archive()?.back_off_on_outage(
                archived.archive()?.create_store_if_new(&destination.object_store),
            )?;
            for prefix in
                archived.archive()?.back_off_on_outage(ArchivePrefix::list_all(destination))?
            {
                if !own_prefixes.contains(prefix.name())
                    && rewrite.affects(prefix.first_seq(), u64::MAX)
                {
                    let _guard = archived.stub_state.update_lock.lock();
                    record_result(archived.rewrite_unreferenced(&prefix, rewrite))?;
                }
            }
        }
        first_corruption.map(|()| is_done)
    }

    /// The number of leaves in finished segments. Only these can have objects of this replica.
    pub fn finished_segments_end_seq(&self) -> Result<u64> {
        let files = &*self.files;
        files.with_view(|view| match view.finished_segments.len().checked_sub(1) {
            Some(last) => Ok(files.finished_segment(view, last)?.trailer.end_seq),
            None => Ok(0),
        })
    }

    /// Returns `corrupt` if the archive has an object from before the completed erasure of one of the records
    /// `erased`.
    pub fn check_no_stale_objects(&self, erased: &Positions) -> Result<()> {
        let archived = self.files.archived_segments();
        let files = &*self.files;
        let view = self.files.current_view();
        let mut next_seq = erased.first();
        while let Some(seq) = next_seq
            && let Some(segment) = archived.segment_at(&view, seq)?
        {
            next_seq = erased.first_from(segment.trailer.end_seq);
            let archive = archived.archive()?;
            let stub = archived.stub(segment.number)?;
            let prefix = archive.back_off_on_outage(ArchivePrefix::for_stub(archive, &stub))?;
            let listing = archive.back_off_on_outage(prefix.list())?;
            let is_erasure_complete = |it: &&StubObject| {
                erased.overlaps(it.first_seq, it.end_seq)
                    && !files.hidden_records.overlaps(it.first_seq, it.end_seq)
            };
            let mut paths = stub
                .objects
                .iter()
                .filter(is_erasure_complete)
                .flat_map(|it| prefix.older_paths(&listing, it));
            paths
                .next()
                .map_or(Ok(()), |path| Err(Error::corrupt(&path, 0, OBJECT_REAPPEARED_MESSAGE)))?;
        }
        Ok(())
    }

    /// Returns `unavailable` if the object store with the archived leaf `seq` does not respond.
    pub fn check_archive_reachable(&self, seq: u64) -> Result<()> {
        let archived = self.files.archived_segments();
        let view = self.files.current_view();
        let Some(segment) = archived.segment_at(&view, seq)? else { return Ok(()) };
        let archive = archived.archive()?;
        let stub = archived.stub(segment.number)?;
        archive
            .back_off_on_outage(
                ArchivePrefix::for_stub(archive, &stub).and_then(|prefix| prefix.list()),
            )
            .map(drop)
    }
}

impl ArchivedSegments<'_> {
    /// Rewrites the objects of the finished segment at `index`, and adds the name of its prefix to `own_prefixes`.
    fn rewrite_segment(
        &self,
        index: usize,
        rewrite: &ObjectRewrite<'_>,
        own_prefixes: &mut BTreeSet<String>,
    ) -> Result<bool> {
        let segment = || self.files.finished_segment(&self.files.current_view(), index).cloned();
        let trailer = segment()?.trailer;
        own_prefixes.insert(prefix_name(&trailer));
        if !rewrite.affects(trailer.first_seq, trailer.end_seq) {
            return Ok(true);
        }
        let _guard = self.stub_state.update_lock.lock();
        let mut outcome = Ok(true);
        let mut stub_prefix = None;
        if segment()?.stub_summary.is_some() {
            let stub = self.stub(index as u32 + 1)?;
            let prefix = ArchivePrefix::for_stub(self.archive()?, &stub)?;
            outcome = self.rewrite_referenced(index as u32 + 1, stub, &prefix, rewrite);
            stub_prefix = Some(prefix);
        }
        let is_stub_prefix = |it: &ArchivePrefix| {
            stub_prefix.as_ref().is_some_and(|stub_prefix| {
                (stub_prefix.object_store.address(), &stub_prefix.folder)
                    == (it.object_store.address(), &it.folder)
            })
        };
        for prefix in rewrite
            .destinations
            .iter()
            .map(|destination| ArchivePrefix::new(destination, &trailer))
            .filter(|it| !is_stub_prefix(it))
        {
            self.archive()?.create_store_if_new(&prefix.object_store)?;
            let is_done = self
                .rewrite_unreferenced(&prefix, rewrite)
                .map_err(|error| self.add_former_store_hint(&prefix.object_store, error))?;
            outcome = outcome.map(|others_done| others_done && is_done);
        }
        outcome
    }

    /// Rewrites the objects that `stub` names, deletes their older generations, and stores the new stub.
    fn rewrite_referenced(
        &self,
        number: u32,
        stub: Stub,
        prefix: &ArchivePrefix,
        rewrite: &ObjectRewrite<'_>,
    ) -> Result<bool> {
        let Stub { outline, mut objects } = stub;
        let mut listing = prefix.list()?;
        let mut resolved_objects = Vec::new();
        let mut is_changed = false;
        let mut outcome = Ok(true);
        for object in objects.iter_mut().filter(|it| rewrite.affects(it.first_seq, it.end_seq)) {
            match self.rewrite_object(prefix, &mut listing, object, rewrite) {
                Ok(Some(new_object)) => {
                    is_changed |= new_object.generation != object.generation;
                    *object = new_object;
                    let exists = newest_generation(&listing, &object.seqs()).is_some();
                    resolved_objects.extend((exists || object.is_purged()).then(|| object.clone()));
                }
                Ok(None) => outcome = outcome.map(|_| false),
                Err(error) if error.code() == Code::Corrupt => outcome = outcome.and(Err(error)),
                Err(error) => return Err(error),
            }
        }
        // A version of a missing object may be its last copy, so only those of intact ones are deleted.
        let is_resolved =
            |first_seq, _| resolved_objects.iter().any(|it| it.first_seq == first_seq);
        let cleanup = self.delete_obsolete_objects(
            prefix,
            &listing,
            &resolved_objects,
            &is_resolved,
            rewrite.may_write,
        );
        if is_changed {
            let _rewrite_guard = self.files.rewrite_lock.lock();
            self.install_stub(number, &Stub::new(outline, objects))?;
            self.archive()?.cache().clear();
        }
        let is_clean = cleanup?;
        outcome.map(|is_done| is_done && is_clean)
    }

    /// Returns the generation of `object` that satisfies `rewrite`. `None` if another replica has to create it.
    fn rewrite_object(
        &self,
        prefix: &ArchivePrefix,
        listing: &mut GenerationListing,
        object: &StubObject,
        rewrite: &ObjectRewrite<'_>,
    ) -> Result<Option<StubObject>> {
        let ObjectRewrite { to_erase, should_renew_keys, may_write, .. } = *rewrite;
        let mut allowed_missing =
            Positions::from_runs(object.missing_document_runs.iter().copied());
        let mut still_present = to_erase.restricted_to(object.first_seq, object.end_seq);
        still_present.remove(&allowed_missing);
        let needs_erasure =
            if to_erase.is_all() { !object.is_purged() } else { !still_present.is_empty() };
        let listed_generation = newest_generation(listing, &object.seqs());
        if !object.is_purged()
            && listed_generation.is_some_and(|generation| generation < object.generation)
        {
            // The older generation has erased documents, but it is the last copy of the other documents.
            return Err(prefix.missing_object_error(object, listed_generation));
        }
        let is_newest = listed_generation <= Some(object.generation);
        let needs_key =
            should_renew_keys && (!is_newest || self.has_outdated_key(prefix, object)?);
        if !needs_erasure && !needs_key {
            return Ok(Some(object.clone()));
        }
        if is_newest && !may_write {
            return Ok(None);
        }
        if to_erase.is_all()
            && listed_generation.is_none()
            && self.archive()?.has_ownership_marker(&prefix.object_store)?
        {
            // A lost object counts as purged, if this is the right object store. If it reappears, it is an older
            // generation.
            self.archive()?.check_owner(&prefix.object_store, &prefix.folder)?;
            return Ok(Some(StubObject {
                generation: super::object::PURGED_GENERATION,
                ..object.clone()
            }));
        }
        if to_erase.is_all() {
            allowed_missing = Positions::all();
        } else {
            allowed_missing.add(&self.files.hidden_records.all())
        }
        let requirements = ObjectRequirements {
            to_erase,
            allowed_missing: &allowed_missing,
            should_renew_key: should_renew_keys,
            may_write,
            ..ObjectRequirements::for_object(object)
        };
        Ok(self.resolve_referenced(prefix, listing, object, &requirements)?.map(|it| it.object))
    }

    /// Adds advice to the error of an object store that the settings no longer name.
    fn add_former_store_hint(&self, object_store: &ArchiveStore, error: Error) -> Error {
        let is_current =
            self.archive().is_ok_and(|it| it.settings().place == object_store.address());
        if error.code() != Code::Corrupt && !is_current {
            error.note(
                "if this former destination is gone for good, `blockdb archive --clean --yes` forgets it",
            )
        } else {
            error
        }
    }

    /// Rewrites the objects under a prefix that no stub names.
    fn rewrite_unreferenced(
        &self,
        prefix: &ArchivePrefix,
        rewrite: &ObjectRewrite<'_>,
    ) -> Result<bool> {
        let ObjectRewrite { to_erase, should_renew_keys, may_write, .. } = *rewrite;
        let mut listing = prefix.list()?;
        let mut resolved_objects = Vec::new();
        let mut is_done = true;
        for ((first_seq, end_seq), generations) in listing.clone() {
            if rewrite.affects(first_seq, end_seq)
                && generations != [super::object::PURGED_GENERATION]
            {
                let requirements = ObjectRequirements {
                    to_erase,
                    should_renew_key: should_renew_keys,
                    may_write,
                    ..ObjectRequirements::for_any_object(first_seq..end_seq)
                };
                let resolved = self.resolve_object(prefix, &mut listing, &requirements).map_err(|error| match error.code() {
                    Code::Corrupt => error.note("this node does not use it; `blockdb archive --clean --yes` deletes such objects"),
                    _ => error,
                })?;
                is_done &= resolved.is_some();
                resolved_objects.extend(resolved.map(|it| it.object));
            }
        }
        let is_affected = |first_seq, end_seq| rewrite.affects(first_seq, end_seq);
        Ok(self.delete_obsolete_objects(
            prefix,
            &listing,
            &resolved_objects,
            &is_affected,
            may_write,
        )? && is_done)
    }

    /// Deletes the older generations of `objects`, the files of interrupted writes, and the versions of deleted
    /// objects whose leaves satisfy `is_affected`. Returns false if any exist and this replica may not delete them.
    pub(super) fn delete_obsolete_objects(
        &self,
        prefix: &ArchivePrefix,
        listing: &GenerationListing,
        objects: &[StubObject],
        is_affected: &dyn Fn(u64, u64) -> bool,
        may_write: bool,
    ) -> Result<bool> {
        let mut names = prefix.object_store.list_leftovers(&prefix.folder)?;
        names.retain(|name| {
            prefix.parse_name(name).is_none_or(|(seqs, _)| is_affected(seqs.start, seqs.end))
        });
        for object in objects {
            names.extend(
                older_generations(listing, object).map(|it| prefix.object_name(&object.seqs(), it)),
            );
        }
        if names.is_empty() || !may_write {
            return Ok(names.is_empty());
        }
        self.archive()?.check_owner(&prefix.object_store, &prefix.folder)?;
        names.iter().try_for_each(|name| prefix.object_store.delete(name)).map(|()| true)
    }
}
