//! The objects of one segment in a place, and the step to their next generation.
//!
//! Replicas do not agree on objects through their log. Each one takes the newest generation, and creates the next one if it has
//! to remove a document. An object is created only if its name is free. So one of two replicas wins, and the other one continues
//! from the winner's object. No generation can bring back a document that an earlier one lacks.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;

use super::Destination;
use super::object::{Block, Facts, Object, PURGED};
use super::stub::Outline;
use crate::disk::archive::{Archive, Place};
use crate::disk::encryption::BackupKey;
use crate::error::{Code, Error, Result};
use crate::ledger::format::footer::Trailer;
use crate::ledger::store::Store;
use crate::proof::{Hash, Positions};
use crate::text::hex;

const MISSING: &str = "the object is missing in the archive; check that the place is mounted, or put the object back from a copy";
/// Limit of the generations that one replica reads before it has one that it can use.
const ATTEMPTS_MAX: usize = 8;

/// The folder with the objects of one segment.
#[derive(Clone, Debug)]
pub(super) struct Shelf {
    pub place: Arc<Place>,
    pub folder: String,
}

/// The generations on a shelf in ascending order, by the first leaf and the end of their objects.
pub(super) type Listing = BTreeMap<(u64, u64), Vec<u32>>;

/// What the newest generation of an object must be like.
pub(super) struct Demand<'a> {
    pub seqs: Range<u64>,
    /// The digest of its leaves. `None` if this ledger will not use the object.
    pub digest: Option<Hash>,
    pub key: Option<&'a BackupKey>,
    /// The documents that it must not have. If these are all, it is purged.
    pub due: &'a Positions,
    /// The documents that it may lack.
    pub may_lack: &'a Positions,
    /// Blocks that it probably has, with their facts. They are not hashed again.
    pub expected: Option<(&'a [Block], &'a Facts)>,
}

impl Shelf {
    /// The shelf of the segment with this trailer.
    pub fn new(to: &Destination, trailer: &Trailer) -> Shelf {
        let folder = format!("{}/{:020}-{}", to.folder, trailer.first_seq, hex(&trailer.head[..8]));
        Shelf { place: to.place.clone(), folder }
    }

    /// The shelf that a stub names.
    pub fn of_stub(archive: &Archive, outline: &Outline) -> Result<Shelf> {
        let place = archive.place_of(&outline.place, &outline.shelf)?;
        Ok(Shelf { place, folder: outline.shelf.clone() })
    }

    fn name(&self, seqs: &Range<u64>, generation: u32) -> String {
        let ending =
            if generation == PURGED { "purged".to_owned() } else { generation.to_string() };
        format!("{}/{:020}-{:020}.{ending}", self.folder, seqs.start, seqs.end)
    }

    /// The address of an object, for errors.
    pub fn path(&self, object: &Object) -> PathBuf {
        self.place.path(&self.name(&object.seqs(), object.generation))
    }

    /// The addresses of the generations in `listing` that are older than `object`.
    pub fn older_paths(&self, listing: &Listing, object: &Object) -> Vec<PathBuf> {
        older(listing, object).map(|it| self.place.path(&self.name(&object.seqs(), it))).collect()
    }

    /// Lists the objects. Other names are ignored.
    pub fn list(&self) -> Result<Listing> {
        let parse = |name: &str| {
            let (seqs, ending) = name.rsplit('/').next()?.split_once('.')?;
            let (first, end) = seqs.split_once('-')?;
            let generation = if ending == "purged" { PURGED } else { ending.parse().ok()? };
            let seqs = first.parse().ok()?..end.parse().ok()?;
            (self.name(&seqs, generation) == name).then_some(((seqs.start, seqs.end), generation))
        };
        let mut listing = Listing::new();
        for (seqs, generation) in self.place.list(&self.folder)?.iter().filter_map(|it| parse(it)) {
            listing.entry(seqs).or_default().push(generation);
        }
        listing.values_mut().for_each(|generations| generations.sort_unstable());
        Ok(listing)
    }

    /// A part of an object, and the length of all of it.
    pub fn read_range(&self, object: &Object, range: Range<u64>) -> Result<(Bytes, u64)> {
        let name = self.name(&object.seqs(), object.generation);
        if let Some(found) = self.place.read(&name, Some(range))? {
            return Ok(found);
        }
        let path = self.place.path(&name);
        if newest(&self.list()?, &object.seqs()).is_none_or(|newest| newest <= object.generation) {
            return Err(Error::corrupt(&path, 0, MISSING));
        }
        let detail = format!(
            "{} was replaced by an object with fewer documents; try again when this copy of the database has completed that \
             erasure",
            path.display()
        );
        Err(Error::new(Code::Unavailable, detail))
    }

    /// Creates the first generation of an object.
    pub fn create_first(&self, seqs: &Range<u64>, bytes: Bytes) -> Result<()> {
        self.place.create(&self.name(seqs, 1), bytes)
    }

    /// Deletes the generations in `listing` that are older than `object`.
    pub fn delete_older(&self, listing: &Listing, object: &Object) -> Result<()> {
        older(listing, object).try_for_each(|it| self.place.delete(&self.name(&object.seqs(), it)))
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

impl Store {
    /// Reads the newest generation of an object, and checks it. While it has documents that are due, creates the next one and
    /// reads this. `listing` is updated.
    pub(super) fn settle_object(
        &self,
        shelf: &Shelf,
        listing: &mut Listing,
        demand: &Demand<'_>,
    ) -> Result<Object> {
        let Demand { seqs, due, .. } = demand;
        for attempt in 0..ATTEMPTS_MAX {
            if attempt > 0 {
                *listing = shelf.list()?;
            }
            let generation = newest(listing, seqs).unwrap_or(1);
            let name = shelf.name(seqs, generation);
            let path = shelf.place.path(&name);
            let Some((bytes, _)) = shelf.place.read(&name, None)? else {
                // Another replica may have replaced it since it was listed.
                *listing = shelf.list()?;
                match newest(listing, seqs) {
                    Some(_) => continue,
                    None => return Err(Error::corrupt(&path, 0, MISSING)),
                }
            };
            let found = self.unpack(&bytes, &path, demand.key)?;
            let is_expected = |(blocks, _): &(&[Block], _)| {
                blocks.iter().map(|it| &it.bytes).eq(found.blocks.iter().map(|it| &it.bytes))
            };
            let facts = match demand.expected.filter(is_expected) {
                Some((_, facts)) => facts.clone(),
                None => self.examine(&found.blocks, &path)?,
            };
            let ends = found.blocks.first().zip(found.blocks.last());
            if ends
                .is_none_or(|(first, last)| (first.head.first_seq()..last.head.end_seq()) != *seqs)
                || demand.digest.is_some_and(|digest| digest != facts.digest())
            {
                return Err(Error::corrupt(&path, 0, "the object has other leaves than the log"));
            }
            check_lacking(&facts, demand.may_lack, &path)?;
            if !facts.has_any(due) && (generation == PURGED || !due.is_all()) {
                return Ok(Object {
                    first_seq: seqs.start,
                    end_seq: seqs.end,
                    generation,
                    key: found.header.key,
                    digest: facts.digest(),
                    missing: facts.missing.runs().to_vec(),
                    chunks: found.chunks,
                });
            }
            if generation == PURGED {
                return Err(Error::corrupt(&path, 0, "the purged object has documents"));
            }
            let next = shelf.name(seqs, if due.is_all() { PURGED } else { generation + 1 });
            let blocks = self.without(&found.blocks, &path, due)?;
            shelf.place.create(&next, self.pack(&found.header, &blocks)?)?;
        }
        let detail =
            format!("the objects in {} keep changing", shelf.place.path(&shelf.folder).display());
        Err(Error::new(Code::Unavailable, detail))
    }
}

/// Refuses an object that lacks a document without a reason. A replica that is late gets the reason with its next entries.
fn check_lacking(facts: &Facts, may_lack: &Positions, path: &std::path::Path) -> Result<()> {
    let mut unexplained = facts.erased.clone();
    unexplained.remove(may_lack);
    let Some(seq) = unexplained.first() else { return Ok(()) };
    let detail = format!(
        "{} lacks the document of record {seq}, and this copy of the database has no erasure of it",
        path.display()
    );
    Err(Error::new(Code::Unavailable, detail))
}
