//! Finding the records about a person. Every record is read, with all revisions, and compared with the marks of all
//! versions of its collection's schema. An index cannot be used, because it has only the newest revisions, and
//! distinguishes letter case.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use super::identifier::{Likeness, Subject};
use crate::collection::name::is_reserved;
use crate::collection::{Descriptor, Status};
use crate::disk::damage::unless_corrupt;
use crate::document::{Document, Object, Value};
use crate::erasure::Eraser;
use crate::error::{Code, Error, Result};
use crate::host::supervision;
use crate::ledger::Slot;
use crate::proof::answer::followed::ENDED;
use crate::proof::{LeafKind, Positions};
use crate::schema::SubjectMarks;
use crate::shard::state::{ShardState, View};

/// The records to search for.
#[derive(Debug)]
pub struct SubjectQuery<'a> {
    /// The person.
    pub subject: Subject<'a>,
    /// The collections: names, or prefixes that end with `*`. Empty for all.
    pub on: &'a [String],
    /// Whether all revisions of a key are about the person if one of them names the person.
    pub all_revisions: bool,
}

impl SubjectQuery<'_> {
    fn covers(&self, name: &str) -> bool {
        let covers =
            |on: &String| on.strip_suffix('*').map_or(on == name, |on| name.starts_with(on));
        !is_reserved(name) && (self.on.is_empty() || self.on.iter().any(covers))
    }
}

/// A collection with a marked field.
pub(super) struct MarkedCollection<'v> {
    pub view: &'v View,
    /// The versions of its schema that have marks.
    schemas: Vec<Object>,
}

/// The result of searching one collection.
#[derive(Default)]
pub(super) struct Found {
    /// The records about the person.
    pub positions: Positions,
    /// Their keys.
    pub keys: BTreeSet<String>,
    /// The revisions that do not name the person, for each key with a revision that does or did.
    pub other_revisions: BTreeMap<String, Vec<u64>>,
    /// The number of records with the subject in another letter case.
    pub other_case: u64,
    /// The number of records that have the subject only in their key, or as a part of a marked field.
    pub mentions: u64,
    /// The number of keys that name the person, and that an erasure does not remove.
    pub lasting_keys: u64,
    /// The number of leaves that cannot be read.
    pub damaged: u64,
    /// The error of the first of them in each file.
    damages: BTreeMap<Option<PathBuf>, Error>,
}

impl Found {
    /// Adds the collection to these lists of a report if it has damaged leaves.
    pub fn note_damage(
        &self,
        view: &View,
        damaged: &mut Vec<String>,
        not_searched: &mut Vec<String>,
    ) {
        if self.damaged > 0 {
            let name = &view.descriptor.name;
            damaged.push(name.clone());
            not_searched.push(format!("{name} ({} damaged leaves)", self.damaged));
        }
    }

    /// Corrects single wrong bytes in the damaged files, as an erasure by key does. Returns whether anything was
    /// corrected.
    pub fn mend(&self, view: &View) -> Result<bool> {
        let _no_erasure_runs = view.collection.removal_turn.lock();
        let mut is_corrected = false;
        for error in self.damages.values() {
            is_corrected |= view.collection.ledger.mend(error)?;
        }
        Ok(is_corrected)
    }
}

impl Eraser<'_> {
    /// Returns the collections to search, in alphabetical order, and a description of what cannot be searched.
    pub(super) fn marked_collections<'v>(
        &self,
        state: &'v ShardState,
        query: &SubjectQuery<'_>,
    ) -> Result<(Vec<MarkedCollection<'v>>, Vec<String>)> {
        let mut marked = Vec::new();
        let mut not_searched = Vec::new();
        for (name, id) in state.names.iter().filter(|(name, _)| query.covers(name)) {
            let Some(view) = state.live(*id) else { continue };
            let versions = self.schema_versions(view)?;
            let newest = view.descriptor.schema.as_ref().map_or(0, |schema| schema.version);
            let missing = (1..newest).filter(|version| !versions.contains_key(version));
            not_searched
                .extend(missing.map(|version| format!("{name} (schema version {version})")));
            let mut schemas: Vec<Object> = versions.into_values().collect();
            schemas.retain(|schema| SubjectMarks::of(schema).is_some());
            match schemas.is_empty() {
                true => not_searched.push(name.clone()),
                false => marked.push(MarkedCollection { view, schemas }),
            }
        }
        // The log of a dropped collection is closed, so it cannot get an erasure.
        let descriptors = state.collections.values().map(|view| &view.descriptor);
        let dropped =
            descriptors.filter(|it| it.status == Status::Dropped && query.covers(&it.name));
        let dropped: BTreeSet<_> = dropped.map(|it| format!("{} (dropped)", it.name)).collect();
        not_searched.extend(dropped);
        Ok((marked, not_searched))
    }

    /// Returns the versions of a collection's schema by their number.
    fn schema_versions(&self, view: &View) -> Result<BTreeMap<u32, Object>> {
        let Some(newest) = &view.descriptor.schema else { return Ok(BTreeMap::new()) };
        let mut versions = BTreeMap::from([(newest.version, newest.source.clone())]);
        let lacks_some =
            |versions: &BTreeMap<u32, Object>| versions.len() < newest.version as usize;
        // Earlier versions are in the revisions of the descriptor. Group 0 has those from before the first move.
        for shard in [self.shard, self.scope.key_shard()] {
            if !lacks_some(&versions) {
                break;
            }
            let state = shard.snapshot();
            for leaf in
                state.collections[&state.system].history(view.descriptor.key().as_bytes())?
            {
                let Slot::Live { body, .. } = leaf.slot else { continue };
                let schema = Descriptor::from_document(&Document::from_trusted(body))?.schema;
                let schema = schema.filter(|schema| schema.version < newest.version);
                versions.extend(schema.map(|schema| (schema.version, schema.source)));
            }
        }
        // Those that were set in other groups are leaves of the collection.
        let mut reader = view.collection.ledger.reader();
        for seq in 0..view.end_seq {
            if !lacks_some(&versions) {
                break;
            }
            supervision::check()?;
            // If the leaf is damaged, the caller reports the missing version.
            let leaf = unless_corrupt(view.collection.look_with(&mut reader, seq))?.flatten();
            let leaf = leaf.filter(|leaf| leaf.kind == LeafKind::Settings);
            let Some(Slot::Live { body, .. }) = leaf.map(|leaf| leaf.slot) else { continue };
            let mut body = Document::from_trusted(body).try_to_object()?;
            let version = body.get("version").and_then(Value::as_i64);
            let version = version.and_then(|version| u32::try_from(version).ok());
            if let (Some(version), Some(Value::Object(source))) = (version, body.remove("source")) {
                versions.insert(version, source);
            }
        }
        Ok(versions)
    }
}

impl MarkedCollection<'_> {
    /// Finds the records about a person. `erased_before` are those that earlier calls for this person have erased. The
    /// result also describes what remains of their keys.
    pub fn search(&self, query: &SubjectQuery<'_>, erased_before: &Positions) -> Result<Found> {
        let view = self.view;
        let collection = &self.view.collection;
        let marks: Vec<_> = self.schemas.iter().filter_map(SubjectMarks::of).collect();
        let mut found = Found::default();
        let mut earlier_keys = BTreeSet::new();
        // Compare the marked fields and the key of each record with the subject.
        let mut reader = collection.ledger.reader();
        for seq in 0..view.end_seq {
            supervision::check()?;
            let leaf = match collection.look_with(&mut reader, seq) {
                Ok(Some(leaf)) if leaf.kind == LeafKind::Record => leaf,
                Ok(_) => continue,
                Err(error) if error.code() == Code::Corrupt => {
                    if !collection.is_erased(seq) {
                        found.damaged += 1;
                        let file = error.place().map(|(file, _)| file.to_owned());
                        found.damages.entry(file).or_insert(error);
                    }
                    reader = collection.ledger.reader();
                    continue;
                }
                Err(error) => return Err(error),
            };
            let key = || leaf.key.as_deref().map(|key| String::from_utf8_lossy(key).into_owned());
            // An erased record has no personal key any more, but its next revision has.
            let own_seq = Some(seq).filter(|_| !collection.has_personal_keys);
            if own_seq.into_iter().chain(leaf.prev_seq).any(|seq| erased_before.contains(seq)) {
                earlier_keys.extend(key());
            }
            let Slot::Live { body, .. } = &leaf.slot else { continue };
            if collection.is_erased(seq) {
                continue;
            }
            let document = Value::Object(Document::from_trusted(body.clone()).try_to_object()?);
            let mut likeness = Likeness::None;
            let mut compare = |value: &Value| likeness = likeness.max(query.subject.compare(value));
            marks.iter().for_each(|marks| marks.for_each_value(&document, &mut compare));
            if likeness == Likeness::None {
                likeness = key().map_or(likeness, |key| query.subject.search(&key));
            }
            match likeness {
                Likeness::Same => {
                    found.positions.push_last(seq);
                    found.keys.extend(key());
                }
                Likeness::OtherCase => found.other_case += 1,
                Likeness::Within => found.mentions += 1,
                Likeness::None => {}
            }
        }
        // A purge can have removed documents while they were read.
        view.check_live()?;
        // Find what an erasure would leave: keys that name the person, and other revisions of the same keys.
        earlier_keys.extend(found.keys.iter().cloned());
        let key_field = view.descriptor.settings.key_field.as_deref();
        let is_key_marked = key_field.is_some_and(|field| marks.iter().any(|it| it.covers(field)));
        if !collection.has_personal_keys {
            let lasting =
                earlier_keys.iter().filter(|key| is_key_marked || query.subject.is_in(key));
            found.lasting_keys = lasting.count() as u64;
        }
        if view.descriptor.settings.revisions {
            add_other_revisions(view, earlier_keys, query.all_revisions, &mut found)?;
        }
        Ok(found)
    }
}

/// Adds the revisions of `keys` that do not name the person. They can have an earlier address of the same person, or
/// be about another person who had the key before or after. So they only become matches if the caller asks for it.
fn add_other_revisions(
    view: &View,
    keys: BTreeSet<String>,
    all_revisions: bool,
    found: &mut Found,
) -> Result<()> {
    let mut taken = Vec::new();
    for key in keys {
        let mut seqs: Vec<u64> = view.revisions(key.as_bytes())?.iter().map(|it| it.seq).collect();
        seqs.retain(|seq| !found.positions.contains(*seq) && !view.collection.is_erased(*seq));
        // Not for a key of an earlier call: its reason may have been used for another person too.
        if all_revisions && found.keys.contains(&key) {
            taken.extend(seqs);
            continue;
        }
        let mut others = Vec::new();
        for seq in seqs {
            if !has_only_key(view, seq)? {
                others.push(seq);
            }
        }
        if !others.is_empty() {
            found.other_revisions.insert(key, others);
        }
    }
    taken.sort_unstable();
    found.positions.add(&taken.into_iter().collect());
    Ok(())
}

/// Whether the revision at `seq` records the deletion of a followed row, and its key is not personal.
fn has_only_key(view: &View, seq: u64) -> Result<bool> {
    if view.descriptor.journal.is_none() || view.collection.has_personal_keys {
        return Ok(false);
    }
    let document =
        unless_corrupt(view.collection.read(seq))?.and_then(|leaf| leaf.record_document());
    Ok(document.map(|it| it.get(ENDED)).transpose()?.flatten().is_some())
}
