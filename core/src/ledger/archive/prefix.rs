//! Names and lists the objects of one segment in an object store, and creates their next generation. Here, a
//! generation is one version of an object: each erasure or new key creates the next one. A stub is the local
//! file that replaces an archived segment and lists its objects.
//!
//! A writer takes the newest generation, and creates the next one only if its name is free. So if an earlier leader
//! is still at work, one of the two wins, and the other one continues from the winner's object. No generation can
//! bring back a document that an earlier one lacks.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use bytes::Bytes;

use super::object::{
    HEADER_BYTES_MAX, ObjectBlock, ObjectContents, ObjectHeader, PURGED_GENERATION, StubObject,
};
use super::stub::Stub;
use super::{ArchiveDestination, ArchivedSegments};
use crate::archive::{Archive, ArchiveStore};
use crate::disk::encryption::BackupKey;
use crate::error::{Code, Error, Result};
use crate::ledger::format::footer::SegmentTrailer;
use crate::proof::{Hash, Positions};
use crate::text::hex;

const OBJECT_MISSING_MESSAGE: &str = "the object is missing in the archive; check that the destination is mounted, or put the object back from a copy";
const PURGED_MISSING_MESSAGE: &str = "the object of this purged collection is missing in the archive; check that the destination is mounted. If it is lost, no document is lost with it, and a backup to a new destination leaves out this log; delete a backup that fails, because erasures do not reach it";
const OBJECT_OUTDATED_MESSAGE: &str = "the archive has only an earlier form of this object, which can have erased documents; `blockdb archive --clean --yes` makes the current one from it";
/// Limit of the generations that one replica reads before it has one that it can use.
const ATTEMPTS_MAX: usize = 8;

/// The folder with the objects of one segment.
#[derive(Clone, Debug)]
pub(super) struct ArchivePrefix {
    pub object_store: Arc<ArchiveStore>,
    pub folder: String,
}

/// Maps `(first_seq, end_seq)` of each object under a prefix to its generations, in ascending order.
pub(super) type GenerationListing = BTreeMap<(u64, u64), Vec<u32>>;

/// The conditions that the newest generation of an object must meet.
pub(super) struct ObjectRequirements<'a> {
    pub seqs: Range<u64>,
    /// The digest of its leaves. `None` if this ledger will not use the object.
    pub digest: Option<Hash>,
    pub key: Option<&'a BackupKey>,
    /// The documents that it must not have. If these are all, it is purged.
    pub to_erase: &'a Positions,
    /// The documents that it may lack.
    pub allowed_missing: &'a Positions,
    /// The blocks that it probably has, with their summary. If they match, they are not hashed again.
    pub expected_blocks: Option<(&'a [ObjectBlock], &'a ObjectContents)>,
    /// Whether it must have the master key of the folder.
    pub should_renew_key: bool,
    /// Whether this replica creates the next generation if the newest one does not meet the requirements.
    pub may_write: bool,
    /// Its lowest generation.
    pub generation_min: u32,
}

/// A generation that was read back, and meets the requirements.
pub(super) struct ResolvedObject {
    pub object: StubObject,
    /// The leaves whose documents it lacks.
    pub erased: Positions,
}

impl<'a> ObjectRequirements<'a> {
    /// Accepts each intact object with these leaves.
    pub fn for_any_object(seqs: Range<u64>) -> Self {
        static NO_POSITIONS: LazyLock<Positions> = LazyLock::new(Positions::default);
        static ALL_POSITIONS: LazyLock<Positions> = LazyLock::new(Positions::all);
        ObjectRequirements {
            seqs,
            digest: None,
            key: None,
            to_erase: &NO_POSITIONS,
            allowed_missing: &ALL_POSITIONS,
            expected_blocks: None,
            should_renew_key: false,
            may_write: false,
            generation_min: 1,
        }
    }

    /// Accepts each generation of `object`.
    pub fn for_object(object: &'a StubObject) -> Self {
        ObjectRequirements {
            digest: Some(object.digest),
            key: object.key.as_ref(),
            ..ObjectRequirements::for_any_object(object.seqs())
        }
    }
}

/// The last part of the folder with the objects of the segment with this trailer.
pub(super) fn prefix_name(trailer: &SegmentTrailer) -> String {
    format!("{:020}-{}", trailer.first_seq, hex(&trailer.head_hash[..8]))
}

/// The leaves and the generation of the object with this name, if it has the form of one.
fn parse_object_name(name: &str) -> Option<(Range<u64>, u32)> {
    let (seqs, extension) = name.rsplit('/').next()?.split_once('.')?;
    let (first, end) = seqs.split_once('-')?;
    let generation =
        if extension == "purged" { PURGED_GENERATION } else { extension.parse().ok()? };
    Some((first.parse().ok()?..end.parse().ok()?, generation))
}

/// Returns the `names` for which a later generation is also in `names`. All must have the same prefix.
pub fn outdated_object_names<'n>(names: &[&'n str]) -> Vec<&'n str> {
    let is_later = |other: &&str, name: &str| {
        parse_object_name(name)
            .zip(parse_object_name(other))
            .is_some_and(|(this, other)| this.0 == other.0 && this.1 < other.1)
    };
    names.iter().copied().filter(|name| names.iter().any(|other| is_later(other, name))).collect()
}

impl ArchivePrefix {
    /// The prefix of the segment with this trailer.
    pub fn new(destination: &ArchiveDestination, trailer: &SegmentTrailer) -> ArchivePrefix {
        ArchivePrefix {
            object_store: destination.object_store.clone(),
            folder: format!("{}/{}", destination.folder, prefix_name(trailer)),
        }
    }

    /// All prefixes that exist in `destination`.
    pub fn list_all(destination: &ArchiveDestination) -> Result<Vec<ArchivePrefix>> {
        let folders = destination.object_store.list_folders(&destination.folder)?.into_iter();
        Ok(folders
            .map(|folder| ArchivePrefix { object_store: destination.object_store.clone(), folder })
            .collect())
    }

    /// See [`prefix_name`].
    pub fn name(&self) -> &str {
        self.folder.rsplit('/').next().unwrap_or_default()
    }

    /// The position of its first leaf. 0 if its name has another form.
    pub fn first_seq(&self) -> u64 {
        self.name().split('-').next().and_then(|it| it.parse().ok()).unwrap_or(0)
    }

    /// Finds the prefix with the objects of `stub`. The configured object store can have copies of them. It can also
    /// have other objects with the same names, from an earlier upload of the segment.
    pub fn for_stub(archive: &Archive, stub: &Stub) -> Result<ArchivePrefix> {
        let address = &stub.outline.store_address;
        let folder = &stub.outline.prefix;
        let configured = ArchivePrefix {
            object_store: archive.locate_store(address, folder)?,
            folder: folder.clone(),
        };
        if configured.object_store.address() == address {
            return Ok(configured);
        }
        let (matching_count, superseded_count) = configured.count_matching_and_superseded(stub)?;
        let object_count = stub.objects.len();
        if matching_count == object_count {
            return Ok(configured);
        }
        let original =
            ArchivePrefix { object_store: archive.store_at(address), folder: folder.clone() };
        let is_listed = |listing: &GenerationListing, it: &StubObject| {
            newest_generation(listing, &it.seqs()) == Some(it.generation)
        };
        match original.list() {
            Ok(listing) if stub.objects.iter().all(|it| is_listed(&listing, it)) => Ok(original),
            // An erasure has reached both object stores.
            _ if matching_count + superseded_count == object_count => Ok(configured),
            Ok(listing) if !listing.is_empty() => Ok(original),
            // Only a damaged copy is left, and reads report what it lacks.
            _ if matching_count > 0 || !archive.has_ownership_marker(&original.object_store)? => {
                Ok(configured)
            }
            result => result.map(|_| original),
        }
    }

    /// The full name of an object in the object store.
    pub fn object_name(&self, seqs: &Range<u64>, generation: u32) -> String {
        let extension = if generation == PURGED_GENERATION {
            "purged".to_owned()
        } else {
            generation.to_string()
        };
        format!("{}/{:020}-{:020}.{extension}", self.folder, seqs.start, seqs.end)
    }

    /// The address of an object, for errors.
    pub fn path(&self, object: &StubObject) -> PathBuf {
        self.object_store.path(&self.object_name(&object.seqs(), object.generation))
    }

    /// The addresses of the generations in `listing` that are older than `object`.
    pub fn older_paths(&self, listing: &GenerationListing, object: &StubObject) -> Vec<PathBuf> {
        older_generations(listing, object)
            .map(|it| self.object_store.path(&self.object_name(&object.seqs(), it)))
            .collect()
    }

    /// The leaves and the generation of the object `name`, if it is one of this prefix.
    pub fn parse_name(&self, name: &str) -> Option<(Range<u64>, u32)> {
        parse_object_name(name)
            .filter(|(seqs, generation)| self.object_name(seqs, *generation) == name)
    }

    /// Lists the objects. Other names are ignored.
    pub fn list(&self) -> Result<GenerationListing> {
        let mut listing = GenerationListing::new();
        for (seqs, generation) in
            self.object_store.list(&self.folder)?.iter().filter_map(|it| self.parse_name(&it.0))
        {
            listing.entry((seqs.start, seqs.end)).or_default().push(generation);
        }
        listing.values_mut().for_each(|generations| generations.sort_unstable());
        Ok(listing)
    }

    /// The error for a missing object. `newest` is the newest generation that exists instead.
    pub fn missing_object_error(&self, object: &StubObject, newest: Option<u32>) -> Error {
        let detail = match newest {
            Some(_) => OBJECT_OUTDATED_MESSAGE,
            None if object.is_purged() => PURGED_MISSING_MESSAGE,
            None => OBJECT_MISSING_MESSAGE,
        };
        Error::corrupt(&self.path(object), 0, detail)
    }

    /// Returns a range of an object, and the total length of the object. If a later generation has replaced it, this
    /// calls `on_replaced` and fails.
    pub fn read_range(
        &self,
        object: &StubObject,
        range: Range<u64>,
        on_replaced: &dyn Fn() -> Result<()>,
    ) -> Result<(Bytes, u64)> {
        let name = self.object_name(&object.seqs(), object.generation);
        if let Some(response) = self.object_store.read(&name, Some(range))? {
            return Ok(response);
        }
        let path = self.object_store.path(&name);
        let newest = newest_generation(&self.list()?, &object.seqs());
        if newest <= Some(object.generation) {
            return Err(self.missing_object_error(object, newest));
        }
        on_replaced()?;
        Err(Error::new(
            Code::Unavailable,
            format!("{} was just replaced; try again", path.display()),
        ))
    }
}

/// The newest generation of the object with these leaves.
pub(super) fn newest_generation(listing: &GenerationListing, seqs: &Range<u64>) -> Option<u32> {
    listing.get(&(seqs.start, seqs.end))?.last().copied()
}

/// The generations in `listing` that are older than `object`.
pub(super) fn older_generations(
    listing: &GenerationListing,
    object: &StubObject,
) -> impl Iterator<Item = u32> {
    let generations = listing.get(&(object.first_seq, object.end_seq)).into_iter().flatten();
    generations.copied().filter(|generation| *generation < object.generation)
}

impl ArchivedSegments<'_> {
    /// Creates a generation of an object, unless it exists.
    pub(super) fn create_object(
        &self,
        prefix: &ArchivePrefix,
        seqs: &Range<u64>,
        generation: u32,
        header: &ObjectHeader,
        blocks: &[ObjectBlock],
    ) -> Result<()> {
        let bytes = self.codec().pack(self.archive()?, header, blocks)?;
        self.archive()?.check_owner(&prefix.object_store, &prefix.folder)?;
        prefix.object_store.create(&prefix.object_name(seqs, generation), bytes)
    }

    /// Whether an earlier master key opens `object`, or it is not encrypted although the folder is.
    pub(super) fn has_outdated_key(
        &self,
        prefix: &ArchivePrefix,
        object: &StubObject,
    ) -> Result<bool> {
        if object.is_purged() {
            return Ok(false);
        }
        let (header_bytes, _) = prefix.read_range(object, 0..HEADER_BYTES_MAX, &|| Ok(()))?;
        Ok(self.codec().header_with_renewed_key(&header_bytes, &prefix.path(object))?.is_some())
    }

    /// [`Self::resolve_object`] for an object in a stub.
    pub(super) fn resolve_referenced(
        &self,
        prefix: &ArchivePrefix,
        listing: &mut GenerationListing,
        object: &StubObject,
        requirements: &ObjectRequirements<'_>,
    ) -> Result<Option<ResolvedObject>> {
        let newest = newest_generation(listing, &object.seqs());
        if newest < Some(object.generation) {
            // An older generation must not be used instead, because it can have erased documents.
            return Err(prefix.missing_object_error(object, newest));
        }
        self.resolve_object(prefix, listing, requirements)
    }

    /// Reads the newest generation of an object, and checks it. Until one meets `requirements`, it creates the next
    /// generation and reads it back. Returns `None` if it would have to write, but may not. Updates `listing`.
    pub(super) fn resolve_object(
        &self,
        prefix: &ArchivePrefix,
        listing: &mut GenerationListing,
        requirements: &ObjectRequirements<'_>,
    ) -> Result<Option<ResolvedObject>> {
        let ObjectRequirements { seqs, to_erase, .. } = requirements;
        for attempt in 0..ATTEMPTS_MAX {
            if attempt > 0 {
                *listing = prefix.list()?;
            }
            // Read and validate the newest generation.
            let generation = newest_generation(listing, seqs).unwrap_or(1);
            let name = prefix.object_name(seqs, generation);
            let path = prefix.object_store.path(&name);
            let Some((bytes, _)) = prefix.object_store.read(&name, None)? else {
                // Another replica may have replaced it since it was listed.
                *listing = prefix.list()?;
                match newest_generation(listing, seqs) {
                    Some(_) => continue,
                    None => return Err(Error::corrupt(&path, 0, OBJECT_MISSING_MESSAGE)),
                }
            };
            let unpacked = self.codec().unpack(&bytes, &path, requirements.key)?;
            let contents = self.check_blocks(&unpacked.blocks, &path, requirements)?;

            // Accept it if nothing has to change.
            let needs_erasure = contents.has_any_document(to_erase)
                || to_erase.is_all() && generation != PURGED_GENERATION;
            let should_renew_key = requirements.should_renew_key && generation != PURGED_GENERATION;
            let header = if should_renew_key {
                self.codec().header_with_renewed_key(&bytes, &path)?
            } else {
                None
            };
            if !needs_erasure && header.is_none() && generation >= requirements.generation_min {
                let object = StubObject {
                    first_seq: seqs.start,
                    end_seq: seqs.end,
                    generation,
                    key: unpacked.header.key,
                    digest: contents.digest(),
                    missing_document_runs: contents.erased_with_headers.runs().to_vec(),
                    chunks: unpacked.chunks,
                };
                return Ok(Some(ResolvedObject { object, erased: contents.erased }));
            }
            if generation == PURGED_GENERATION {
                return Err(Error::corrupt(&path, 0, "the purged object has documents"));
            }
            if !requirements.may_write {
                return Ok(None);
            }
            // Create the next generation. The next attempt reads it back.
            let next_generation = if to_erase.is_all() {
                PURGED_GENERATION
            } else {
                requirements.generation_min.max(generation + 1)
            };
            let blocks = self.codec().erase_documents(&unpacked.blocks, &path, to_erase)?;
            self.create_object(
                prefix,
                seqs,
                next_generation,
                &header.unwrap_or(unpacked.header),
                &blocks,
            )?;
        }
        let detail = format!(
            "the objects in {} keep changing",
            prefix.object_store.path(&prefix.folder).display()
        );
        Err(Error::new(Code::Unavailable, detail))
    }

    /// Hashes the blocks of the object at `path`. Refuses other leaves than those of `requirements`, and a document
    /// that is missing without a reason.
    fn check_blocks(
        &self,
        blocks: &[ObjectBlock],
        path: &Path,
        requirements: &ObjectRequirements<'_>,
    ) -> Result<ObjectContents> {
        let is_expected = |(expected, _): &(&[ObjectBlock], _)| {
            expected.iter().map(|it| &it.bytes).eq(blocks.iter().map(|it| &it.bytes))
        };
        let contents = match requirements.expected_blocks.filter(is_expected) {
            Some((_, contents)) => contents.clone(),
            None => self.codec().inspect_blocks(blocks, path)?,
        };
        let seqs = blocks
            .first()
            .zip(blocks.last())
            .map(|(first, last)| first.head.first_seq()..last.head.end_seq());
        if seqs.as_ref() != Some(&requirements.seqs)
            || requirements.digest.is_some_and(|it| it != contents.digest())
        {
            return Err(Error::corrupt(path, 0, "the object has other leaves than the log"));
        }
        let mut unexpectedly_missing = contents.erased.clone();
        unexpectedly_missing.remove(requirements.allowed_missing);
        unexpectedly_missing
            .first()
            .map_or(Ok(contents), |seq| Err(self.missing_document_error(path, seq)))
    }
}
