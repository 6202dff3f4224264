//! Finding the records about a person. Every record is read, with all revisions, and compared with the marks of all
//! versions of its collection's schema. An index cannot be used, because it has only the newest revisions, and
//! distinguishes letter case. A mark is the schema keyword `x-subject` on a field that identifies a person.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use super::identifier::{SubjectId, SubjectMatch};
use crate::collection::name::is_reserved_name;
use crate::collection::{CollectionDescriptor, CollectionStatus};
use crate::disk::damage::none_if_corrupt;
use crate::document::{Document, Object, Value};
use crate::erasure::Eraser;
use crate::error::{Code, Error, Result};
use crate::followed::subjects::{ColumnAliases, is_author, is_row_deletion};
use crate::host::supervision;
use crate::ledger::LedgerBodySlot;
use crate::proof::answer::followed::{SOFT_DELETE_FIELD, with_all_columns};
use crate::proof::{LeafKind, Positions};
use crate::schema::DataSubjectMarks;
use crate::shard::state::{CollectionView, ShardState};

/// The records to search for.
#[derive(Debug)]
pub struct SubjectQuery<'a> {
    /// The person.
    pub subject: SubjectId<'a>,
    /// The collections: names, or prefixes that end with `*`. Empty for all.
    pub collections: &'a [String],
    /// Whether all revisions of a key are about the person if one of them names the person.
    pub all_revisions: bool,
}

impl SubjectQuery<'_> {
    pub(super) fn includes_collection(&self, name: &str) -> bool {
        let matches_pattern = |pattern: &String| {
            pattern.strip_suffix('*').map_or(pattern == name, |pattern| name.starts_with(pattern))
        };
        !is_reserved_name(name)
            && (self.collections.is_empty() || self.collections.iter().any(matches_pattern))
    }
}

/// A collection with a marked field.
pub(super) struct SearchableCollection<'v> {
    pub view: &'v CollectionView,
    /// The versions of its schema that have marks.
    schemas: Vec<Object>,
    /// The other names of its columns, if it follows a table. A mark applies to all names of a column.
    aliases: ColumnAliases,
}

/// The result of searching one collection.
#[derive(Default)]
pub(super) struct SubjectMatches {
    /// The records about the person.
    pub positions: Positions,
    /// Their keys.
    pub keys: BTreeSet<String>,
    /// The revisions that do not name the person, for each key with a revision that does or did.
    pub other_revisions: BTreeMap<String, Vec<u64>>,
    /// The number of records with the subject in another letter case.
    pub other_case_count: u64,
    /// The number of records that have the subject only in their key, or as a part of a marked field.
    pub partial_match_count: u64,
    /// The number of other revisions of a followed table that name the person as their author.
    pub authored_count: u64,
    /// The number of keys that name the person, and that an erasure does not remove.
    pub unerasable_key_count: u64,
    /// The number of leaves that cannot be read.
    pub damaged_leaf_count: u64,
    /// The error of the first of them in each file.
    first_errors: BTreeMap<Option<PathBuf>, Error>,
}

impl SubjectMatches {
    /// Adds the collection to these lists of a report if it has damaged leaves.
    pub fn report_damage(
        &self,
        view: &CollectionView,
        damaged_collections: &mut Vec<String>,
        not_searched: &mut Vec<String>,
    ) {
        if self.damaged_leaf_count > 0 {
            let name = &view.descriptor.name;
            damaged_collections.push(name.clone());
            not_searched.push(format!("{name} ({} damaged leaves)", self.damaged_leaf_count));
        }
    }

    /// Corrects single wrong bytes in the damaged files, as an erasure by key does. Returns whether anything was
    /// corrected.
    pub fn try_repair_damage(&self, view: &CollectionView) -> Result<bool> {
        let _removal_guard = view.collection.removal_lock.lock();
        let mut is_corrected = false;
        for error in self.first_errors.values() {
            is_corrected |= view.collection.ledger.try_repair_damage(error)?;
        }
        Ok(is_corrected)
    }
}

impl Eraser<'_> {
    /// Returns the collections to search, in alphabetical order, and a description of what cannot be searched.
    pub(super) fn searchable_collections<'v>(
        &self,
        state: &'v ShardState,
        query: &SubjectQuery<'_>,
    ) -> Result<(Vec<SearchableCollection<'v>>, Vec<String>)> {
        let mut marked = Vec::new();
        let mut not_searched = Vec::new();
        for (name, id) in
            state.ids_by_name.iter().filter(|(name, _)| query.includes_collection(name))
        {
            let Some(view) = state.live_view(*id) else { continue };
            let versions = self.schema_versions(view)?;
            let newest_version = view.descriptor.schema.as_ref().map_or(0, |schema| schema.version);
            let missing = (1..newest_version).filter(|version| !versions.contains_key(version));
            not_searched
                .extend(missing.map(|version| format!("{name} (schema version {version})")));
            let mut schemas: Vec<Object> = versions.into_values().collect();
            schemas.retain(|schema| DataSubjectMarks::from_schema(schema).is_some());
            if schemas.is_empty() {
                not_searched.push(name.clone())
            } else {
                let renames = self.group_handle.column_renames(&view.descriptor)?;
                let aliases = ColumnAliases::from_renames(renames);
                marked.push(SearchableCollection { view, schemas, aliases });
            }
        }
        // The log of a dropped collection is closed, so it cannot get an erasure.
        let descriptors = state.collections.values().map(|view| &view.descriptor);
        let dropped = descriptors.filter(|it| {
            it.status == CollectionStatus::Dropped && query.includes_collection(&it.name)
        });
        let dropped: BTreeSet<_> = dropped.map(|it| format!("{} (dropped)", it.name)).collect();
        not_searched.extend(dropped);
        Ok((marked, not_searched))
    }

    /// Returns the versions of a collection's schema by their number.
    fn schema_versions(&self, view: &CollectionView) -> Result<BTreeMap<u32, Object>> {
        let Some(newest) = &view.descriptor.schema else { return Ok(BTreeMap::new()) };
        let mut versions = BTreeMap::from([(newest.version, newest.source.clone())]);
        let is_incomplete =
            |versions: &BTreeMap<u32, Object>| versions.len() < newest.version as usize;
        // Earlier versions are in the revisions of the descriptor. Group 0 has those from before the first move.
        for shard in [self.shard, self.group_handle.group_zero_shard()] {
            if !is_incomplete(&versions) {
                break;
            }
            let state = shard.snapshot();
            for leaf in state.collections[&state.system_collection_id]
                .history(view.descriptor.key().as_bytes())?
            {
                let LedgerBodySlot::Live { body, .. } = leaf.body_slot else { continue };
                let schema =
                    CollectionDescriptor::from_document(&Document::from_trusted(body))?.schema;
                let schema = schema.filter(|schema| schema.version < newest.version);
                versions.extend(schema.map(|schema| (schema.version, schema.source)));
            }
        }
        // Those that were set in other groups are leaves of the collection.
        let mut reader = view.collection.ledger.reader();
        for seq in 0..view.end_seq {
            if !is_incomplete(&versions) {
                break;
            }
            // Lets a server stop or delay this long read.
            supervision::check_cancelled()?;
            // If the leaf is damaged, the caller reports the missing version.
            let leaf = none_if_corrupt(view.collection.try_read_with(&mut reader, seq))?.flatten();
            let leaf = leaf.filter(|leaf| leaf.kind == LeafKind::Settings);
            let Some(LedgerBodySlot::Live { body, .. }) = leaf.map(|leaf| leaf.body_slot) else {
                continue;
            };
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

impl SearchableCollection<'_> {
    /// Finds the records about a person. `erased_before` are those that earlier calls for this person have erased. The
    /// result also describes what remains of their keys.
    pub fn search(
        &self,
        query: &SubjectQuery<'_>,
        erased_before: &Positions,
    ) -> Result<SubjectMatches> {
        let view = self.view;
        let collection = &self.view.collection;
        let marks = self.marks();
        let mut matches = SubjectMatches::default();
        let mut affected_keys = BTreeSet::new();
        let is_followed = view.descriptor.settings.is_followed();
        let mut authored_seqs = Vec::new();
        // Compare the marked fields and the key of each record with the subject.
        let mut reader = collection.ledger.reader();
        for seq in 0..view.end_seq {
            supervision::check_cancelled()?;
            let leaf = match collection.try_read_with(&mut reader, seq) {
                Ok(Some(leaf)) if leaf.kind == LeafKind::Record => leaf,
                Ok(_) => continue,
                Err(error) if error.code() == Code::Corrupt => {
                    if !collection.is_erased(seq) {
                        matches.damaged_leaf_count += 1;
                        let file = error.file_and_offset().map(|(file, _)| file.to_owned());
                        matches.first_errors.entry(file).or_insert(error);
                    }
                    reader = collection.ledger.reader();
                    continue;
                }
                Err(error) => return Err(error),
            };
            let key = || leaf.key.as_deref().map(|key| String::from_utf8_lossy(key).into_owned());
            // An erased record has no personal key any more, but its next revision has.
            let own_seq = (!collection.has_personal_keys).then_some(seq);
            if own_seq.into_iter().chain(leaf.prev_seq).any(|seq| erased_before.contains(seq)) {
                affected_keys.extend(key());
            }
            let LedgerBodySlot::Live { body, .. } = &leaf.body_slot else { continue };
            if collection.is_erased(seq) {
                continue;
            }
            let document = Document::from_trusted(body.clone());
            let fields = document.try_to_object()?;
            let fields = if is_followed { with_all_columns(fields) } else { fields };
            let is_authored = is_followed && is_author(&query.subject, &fields);
            let mut best_match = self.compare(&marks, query, fields);
            // A person who deletes their own row is named only as the author of the deletion.
            let replaces_own_row = |previous: u64| {
                matches.positions.contains(previous) || erased_before.contains(previous)
            };
            if is_authored
                && leaf.prev_seq.is_some_and(replaces_own_row)
                && document.get(SOFT_DELETE_FIELD)?.is_some()
            {
                best_match = SubjectMatch::Exact;
            }
            if is_authored && best_match != SubjectMatch::Exact {
                authored_seqs.push(seq);
            }
            if best_match == SubjectMatch::None {
                best_match = key().map_or(best_match, |key| query.subject.match_in_text(&key));
            }
            match best_match {
                SubjectMatch::Exact => {
                    matches.positions.push_last(seq);
                    matches.keys.extend(key());
                }
                SubjectMatch::OtherCase => matches.other_case_count += 1,
                SubjectMatch::PartialMatch => matches.partial_match_count += 1,
                SubjectMatch::None => {}
            }
        }
        // A purge can have removed documents while they were read.
        view.check_not_dropped()?;
        // Find what an erasure would leave: keys that name the person, and other revisions of the same keys.
        affected_keys.extend(matches.keys.iter().cloned());
        let key_field = view.descriptor.settings.key_field.as_deref();
        let is_key_marked =
            key_field.is_some_and(|field| marks.iter().any(|it| it.marks_field(field)));
        if !collection.has_personal_keys {
            let unerasable =
                affected_keys.iter().filter(|key| is_key_marked || query.subject.occurs_in(key));
            matches.unerasable_key_count = unerasable.count() as u64;
        }
        if view.descriptor.settings.revisions {
            add_other_revisions(view, affected_keys, query.all_revisions, &mut matches)?;
        }
        authored_seqs.retain(|seq| !matches.positions.contains(*seq));
        matches.authored_count = authored_seqs.len() as u64;
        Ok(matches)
    }

    /// Whether the record at `seq` is about the person. It is a revision that a found key has got since the search.
    pub fn is_later_match(&self, query: &SubjectQuery<'_>, seq: u64) -> Result<bool> {
        let LedgerBodySlot::Live { body, .. } = self.view.collection.read(seq)?.body_slot else {
            return Ok(false);
        };
        let fields = Document::from_trusted(body).try_to_object()?;
        let is_followed = self.view.descriptor.settings.is_followed();
        let fields = if is_followed { with_all_columns(fields) } else { fields };
        Ok(query.all_revisions || self.compare(&self.marks(), query, fields) == SubjectMatch::Exact)
    }

    fn marks(&self) -> Vec<DataSubjectMarks<'_>> {
        self.schemas.iter().filter_map(DataSubjectMarks::from_schema).collect()
    }

    /// The best match of a marked field with the subject.
    fn compare(
        &self,
        marks: &[DataSubjectMarks<'_>],
        query: &SubjectQuery<'_>,
        fields: Object,
    ) -> SubjectMatch {
        let renamed_values = self.aliases.renamed_values(&fields);
        let mut best_match = SubjectMatch::None;
        let mut compare = |value: &Value| best_match = best_match.max(query.subject.compare(value));
        for fields in renamed_values.iter().chain([&Value::Object(fields)]) {
            marks.iter().for_each(|marks| marks.for_each_value(fields, &mut compare));
        }
        best_match
    }
}

/// Adds the revisions of `keys` that do not name the person. They can have an earlier address of the same person, or
/// be about another person who had the key before or after. So they only become matches if the caller asks for it.
fn add_other_revisions(
    view: &CollectionView,
    keys: BTreeSet<String>,
    all_revisions: bool,
    matches: &mut SubjectMatches,
) -> Result<()> {
    let mut included_seqs = Vec::new();
    for key in keys {
        let mut seqs: Vec<u64> =
            view.revision_entries(key.as_bytes())?.iter().map(|it| it.seq).collect();
        seqs.retain(|seq| !matches.positions.contains(*seq) && !view.collection.is_erased(*seq));
        // Not for a key of an earlier call: its reason may have been used for another person too.
        if all_revisions && matches.keys.contains(&key) {
            included_seqs.extend(seqs);
            continue;
        }
        let mut other_seqs = Vec::new();
        for seq in seqs {
            if !is_row_deletion(view, seq)? {
                other_seqs.push(seq);
            }
        }
        if !other_seqs.is_empty() {
            matches.other_revisions.insert(key, other_seqs);
        }
    }
    included_seqs.sort_unstable();
    matches.positions.add(&included_seqs.into_iter().collect());
    Ok(())
}
