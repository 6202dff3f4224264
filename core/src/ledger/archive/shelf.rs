//! Names and lists the objects of one segment in an object store, and creates their next generation.
//!
//! A writer takes the newest generation, and creates the next one only if its name is free. So if an earlier leader
//! is still at work, one of the two wins, and the other one continues from the winner's object. No generation can
//! bring back a document that an earlier one lacks.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use bytes::Bytes;

use super::object::{Block, Facts, HEADER_BYTES_MAX, Header, Object, PURGED};
use super::stub::Stub;
use super::{ArchivedSegments, Destination};
use crate::archive::{Archive, Place};
use crate::disk::encryption::BackupKey;
use crate::error::{Code, Error, Result};
use crate::ledger::format::footer::Trailer;
use crate::proof::{Hash, Positions};
use crate::text::hex;

const MISSING: &str = "the object is missing in the archive; check that the destination is mounted, or put the object back from a copy";
const GIVEN_UP: &str = "the object of this purged collection is missing in the archive; check that the destination is mounted. If it is lost, no document is lost with it, and a backup to a new destination leaves out this log; delete a backup that fails, because erasures do not reach it";
const OUTDATED: &str = "the archive has only an earlier form of this object, which can have erased documents; `blockdb archive --clean --yes` makes the current one from it";
/// Limit of the generations that one replica reads before it has one that it can use.
const ATTEMPTS_MAX: usize = 8;

/// The folder with the objects of one segment.
#[derive(Clone, Debug)]
pub(super) struct Shelf {
    pub place: Arc<Place>,
    pub folder: String,
}

/// Maps `(first_seq, end_seq)` of each object under a prefix to its generations, in ascending order.
pub(super) type Listing = BTreeMap<(u64, u64), Vec<u32>>;

/// The conditions that the newest generation of an object must meet.
pub(super) struct Demand<'a> {
    pub seqs: Range<u64>,
    /// The digest of its leaves. `None` if this ledger will not use the object.
    pub digest: Option<Hash>,
    pub key: Option<&'a BackupKey>,
    /// The documents that it must not have. If these are all, it is purged.
    pub due: &'a Positions,
    /// The documents that it may lack.
    pub may_lack: &'a Positions,
    /// The blocks that it probably has, with their summary. If they match, they are not hashed again.
    pub expected: Option<(&'a [Block], &'a Facts)>,
    /// Whether it must have the master key of the folder.
    pub renews_key: bool,
    /// Whether this replica creates the next generation if the newest one does not meet the requirements.
    pub may_write: bool,
    /// Its lowest generation.
    pub generation_min: u32,
}

/// A generation that was read back, and meets the requirements.
pub(super) struct Settled {
    pub object: Object,
    /// The leaves whose documents it lacks.
    pub erased: Positions,
}

impl<'a> Demand<'a> {
    /// Accepts each intact object with these leaves.
    pub fn any(seqs: Range<u64>) -> Self {
        static NONE: LazyLock<Positions> = LazyLock::new(Positions::default);
        static ALL: LazyLock<Positions> = LazyLock::new(Positions::all);
        Demand {
            seqs,
            digest: None,
            key: None,
            due: &NONE,
            may_lack: &ALL,
            expected: None,
            renews_key: false,
            may_write: false,
            generation_min: 1,
        }
    }

    /// Accepts each generation of `object`.
    pub fn of(object: &'a Object) -> Self {
        Demand {
            digest: Some(object.digest),
            key: object.key.as_ref(),
            ..Demand::any(object.seqs())
        }
    }
}

/// The last part of the folder with the objects of the segment with this trailer.
pub(super) fn shelf_name(trailer: &Trailer) -> String {
    format!("{:020}-{}", trailer.first_seq, hex(&trailer.head[..8]))
}

/// The leaves and the generation of the object with this name, if it has the form of one.
fn parse(name: &str) -> Option<(Range<u64>, u32)> {
    let (seqs, ending) = name.rsplit('/').next()?.split_once('.')?;
    let (first, end) = seqs.split_once('-')?;
    let generation = if ending == "purged" { PURGED } else { ending.parse().ok()? };
    Some((first.parse().ok()?..end.parse().ok()?, generation))
}

/// Returns the `names` for which a later generation is also in `names`. All must have the same prefix.
pub fn outdated_names<'n>(names: &[&'n str]) -> Vec<&'n str> {
    let is_later = |other: &&str, name: &str| {
        parse(name)
            .zip(parse(other))
            .is_some_and(|(own, other)| own.0 == other.0 && own.1 < other.1)
    };
    names.iter().copied().filter(|name| names.iter().any(|other| is_later(other, name))).collect()
}

impl Shelf {
    /// The prefix of the segment with this trailer.
    pub fn new(to: &Destination, trailer: &Trailer) -> Shelf {
        Shelf { place: to.place.clone(), folder: format!("{}/{}", to.folder, shelf_name(trailer)) }
    }

    /// All prefixes that exist in `destination`.
    pub fn all(to: &Destination) -> Result<Vec<Shelf>> {
        let folders = to.place.folders(&to.folder)?.into_iter();
        Ok(folders.map(|folder| Shelf { place: to.place.clone(), folder }).collect())
    }

    /// See [`shelf_name`].
    pub fn name(&self) -> &str {
        self.folder.rsplit('/').next().unwrap_or_default()
    }

    /// The position of its first leaf. 0 if its name has another form.
    pub fn first_seq(&self) -> u64 {
        self.name().split('-').next().and_then(|it| it.parse().ok()).unwrap_or(0)
    }

    /// Finds the prefix with the objects of `stub`. The configured object store can have copies of them. It can also
    /// have other objects with the same names, from an earlier upload of the segment.
    pub fn of_stub(archive: &Archive, stub: &Stub) -> Result<Shelf> {
        let address = &stub.outline.place;
        let folder = &stub.outline.shelf;
        let found = Shelf { place: archive.place_of(address, folder)?, folder: folder.clone() };
        if found.place.address() == address {
            return Ok(found);
        }
        let (same, later) = found.count_copies(stub)?;
        let all = stub.objects.len();
        if same == all {
            return Ok(found);
        }
        let named = Shelf { place: archive.place(address), folder: folder.clone() };
        let has =
            |listing: &Listing, it: &Object| newest(listing, &it.seqs()) == Some(it.generation);
        match named.list() {
            Ok(listing) if stub.objects.iter().all(|it| has(&listing, it)) => Ok(named),
            // An erasure has reached both object stores.
            _ if same + later == all => Ok(found),
            Ok(listing) if !listing.is_empty() => Ok(named),
            // Only a damaged copy is left, and reads report what it lacks.
            _ if same > 0 || !archive.has_claim(&named.place)? => Ok(found),
            listed => listed.map(|_| named),
        }
    }

    /// The full name of an object in the object store.
    pub fn object_name(&self, seqs: &Range<u64>, generation: u32) -> String {
        let ending =
            if generation == PURGED { "purged".to_owned() } else { generation.to_string() };
        format!("{}/{:020}-{:020}.{ending}", self.folder, seqs.start, seqs.end)
    }

    /// The address of an object, for errors.
    pub fn path(&self, object: &Object) -> PathBuf {
        self.place.path(&self.object_name(&object.seqs(), object.generation))
    }

    /// The addresses of the generations in `listing` that are older than `object`.
    pub fn older_paths(&self, listing: &Listing, object: &Object) -> Vec<PathBuf> {
        older(listing, object)
            .map(|it| self.place.path(&self.object_name(&object.seqs(), it)))
            .collect()
    }

    /// The leaves and the generation of the object `name`, if it is one of this prefix.
    pub fn parse(&self, name: &str) -> Option<(Range<u64>, u32)> {
        parse(name).filter(|(seqs, generation)| self.object_name(seqs, *generation) == name)
    }

    /// Lists the objects. Other names are ignored.
    pub fn list(&self) -> Result<Listing> {
        let mut listing = Listing::new();
        for (seqs, generation) in
            self.place.list(&self.folder)?.iter().filter_map(|it| self.parse(&it.0))
        {
            listing.entry((seqs.start, seqs.end)).or_default().push(generation);
        }
        listing.values_mut().for_each(|generations| generations.sort_unstable());
        Ok(listing)
    }

    /// The error for a missing object. `newest` is the newest generation that exists instead.
    pub fn absent(&self, object: &Object, newest: Option<u32>) -> Error {
        let what = match newest {
            Some(_) => OUTDATED,
            None if object.is_purged() => GIVEN_UP,
            None => MISSING,
        };
        Error::corrupt(&self.path(object), 0, what)
    }

    /// Returns a range of an object, and the total length of the object. If a later generation has replaced it, this
    /// calls `on_replaced` and fails.
    pub fn read_range(
        &self,
        object: &Object,
        range: Range<u64>,
        replaced: &dyn Fn() -> Result<()>,
    ) -> Result<(Bytes, u64)> {
        let name = self.object_name(&object.seqs(), object.generation);
        if let Some(found) = self.place.read(&name, Some(range))? {
            return Ok(found);
        }
        let path = self.place.path(&name);
        let newest = newest(&self.list()?, &object.seqs());
        if newest <= Some(object.generation) {
            return Err(self.absent(object, newest));
        }
        replaced()?;
        Err(Error::new(
            Code::Unavailable,
            format!("{} was just replaced; try again", path.display()),
        ))
    }
}

/// The newest generation of the object with these leaves.
pub(super) fn newest(listing: &Listing, seqs: &Range<u64>) -> Option<u32> {
    listing.get(&(seqs.start, seqs.end))?.last().copied()
}

/// The generations in `listing` that are older than `object`.
pub(super) fn older(listing: &Listing, object: &Object) -> impl Iterator<Item = u32> {
    let all = listing.get(&(object.first_seq, object.end_seq)).into_iter().flatten();
    all.copied().filter(|generation| *generation < object.generation)
}

impl ArchivedSegments<'_> {
    /// Creates a generation of an object, unless it exists.
    pub(super) fn create_object(
        &self,
        shelf: &Shelf,
        seqs: &Range<u64>,
        generation: u32,
        header: &Header,
        blocks: &[Block],
    ) -> Result<()> {
        let bytes = self.codec().pack(self.archive()?, header, blocks)?;
        self.archive()?.check_owner(&shelf.place, &shelf.folder)?;
        shelf.place.create(&shelf.object_name(seqs, generation), bytes)
    }

    /// Whether an earlier master key opens `object`, or it is not encrypted although the folder is.
    pub(super) fn has_outdated_key(&self, shelf: &Shelf, object: &Object) -> Result<bool> {
        if object.is_purged() {
            return Ok(false);
        }
        let (start, _) = shelf.read_range(object, 0..HEADER_BYTES_MAX, &|| Ok(()))?;
        Ok(self.codec().renewed_header(&start, &shelf.path(object))?.is_some())
    }

    /// [`Self::settle_object`] for an object in a stub.
    pub(super) fn settle_stubbed(
        &self,
        shelf: &Shelf,
        listing: &mut Listing,
        object: &Object,
        demand: &Demand<'_>,
    ) -> Result<Option<Settled>> {
        let newest = newest(listing, &object.seqs());
        if newest < Some(object.generation) {
            // An older generation must not be used instead, because it can have erased documents.
            return Err(shelf.absent(object, newest));
        }
        self.settle_object(shelf, listing, demand)
    }

    /// Reads the newest generation of an object, and checks it. Until one meets `requirements`, it creates the next
    /// generation and reads it back. Returns `None` if it would have to write, but may not. Updates `listing`.
    pub(super) fn settle_object(
        &self,
        shelf: &Shelf,
        listing: &mut Listing,
        demand: &Demand<'_>,
    ) -> Result<Option<Settled>> {
        let Demand { seqs, due, .. } = demand;
        for attempt in 0..ATTEMPTS_MAX {
            if attempt > 0 {
                *listing = shelf.list()?;
            }
            // Read and validate the newest generation.
            let generation = newest(listing, seqs).unwrap_or(1);
            let name = shelf.object_name(seqs, generation);
            let path = shelf.place.path(&name);
            let Some((bytes, _)) = shelf.place.read(&name, None)? else {
                // Another replica may have replaced it since it was listed.
                *listing = shelf.list()?;
                match newest(listing, seqs) {
                    Some(_) => continue,
                    None => return Err(Error::corrupt(&path, 0, MISSING)),
                }
            };
            let found = self.codec().unpack(&bytes, &path, demand.key)?;
            let facts = self.check_blocks(&found.blocks, &path, demand)?;

            // Accept it if nothing has to change.
            let has_due = facts.has_any(due) || due.is_all() && generation != PURGED;
            let renews_key = demand.renews_key && generation != PURGED;
            let header =
                if renews_key { self.codec().renewed_header(&bytes, &path)? } else { None };
            if !has_due && header.is_none() && generation >= demand.generation_min {
                let object = Object {
                    first_seq: seqs.start,
                    end_seq: seqs.end,
                    generation,
                    key: found.header.key,
                    digest: facts.digest(),
                    missing: facts.missing.runs().to_vec(),
                    chunks: found.chunks,
                };
                return Ok(Some(Settled { object, erased: facts.erased }));
            }
            if generation == PURGED {
                return Err(Error::corrupt(&path, 0, "the purged object has documents"));
            }
            if !demand.may_write {
                return Ok(None);
            }
            // Create the next generation. The next attempt reads it back.
            let next =
                if due.is_all() { PURGED } else { demand.generation_min.max(generation + 1) };
            let blocks = self.codec().without(&found.blocks, &path, due)?;
            self.create_object(shelf, seqs, next, &header.unwrap_or(found.header), &blocks)?;
        }
        let detail =
            format!("the objects in {} keep changing", shelf.place.path(&shelf.folder).display());
        Err(Error::new(Code::Unavailable, detail))
    }

    /// Hashes the blocks of the object at `path`. Refuses other leaves than those of `requirements`, and a document
    /// that is missing without a reason.
    fn check_blocks(&self, blocks: &[Block], path: &Path, demand: &Demand<'_>) -> Result<Facts> {
        let is_expected = |(expected, _): &(&[Block], _)| {
            expected.iter().map(|it| &it.bytes).eq(blocks.iter().map(|it| &it.bytes))
        };
        let facts = match demand.expected.filter(is_expected) {
            Some((_, facts)) => facts.clone(),
            None => self.codec().examine(blocks, path)?,
        };
        let seqs = blocks
            .first()
            .zip(blocks.last())
            .map(|(first, last)| first.head.first_seq()..last.head.end_seq());
        if seqs.as_ref() != Some(&demand.seqs)
            || demand.digest.is_some_and(|it| it != facts.digest())
        {
            return Err(Error::corrupt(path, 0, "the object has other leaves than the log"));
        }
        let mut unexplained = facts.erased.clone();
        unexplained.remove(demand.may_lack);
        unexplained.first().map_or(Ok(facts), |seq| Err(self.lacking(path, seq)))
    }
}
