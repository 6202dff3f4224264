//! Returning the records about a person, in pages. Each page searches again, so the server keeps no state.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::search::SubjectQuery;
use crate::document::{Document, Timestamp};
use crate::erasure::Eraser;
use crate::error::{Error, Result};
use crate::ledger::LedgerBodySlot;
use crate::limits::PAGE_BYTES_MAX;
use crate::proof::Positions;
use crate::sorting::SizeOptimizedSort;

/// About the bytes that a record needs in the response besides its key and document.
const RECORD_OVERHEAD_BYTES: usize = 256;

/// A page of the records about a person.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct SubjectExport {
    /// The records, ordered by collection and position. Each revision is a record.
    pub records: Vec<SubjectRecord>,
    /// Present if there are more records. Repeat the call with this cursor to get them.
    pub cursor: Option<String>,
    /// The collections to which the search was limited, by the arguments or by the rights of the caller. Empty for all.
    pub on: Vec<String>,
    /// What was not searched, as in the report of an erasure. Only on the first page.
    pub not_searched: Vec<String>,
    /// The number of further revisions of the same keys that do not name the person. Only on the first page.
    pub other_revisions: u64,
    /// The number of records that contain the subject in another letter case, and were left out. Only on the first page.
    pub other_case: u64,
    /// The number of records that have the subject only in their key or as a part of a marked field, and were left out. Only on the
    /// first page.
    #[serde(default)]
    pub mentions: u64,
    /// The collections with damaged leaves, whose records may be missing. Only on the first page.
    #[serde(default)]
    pub damaged_collections: Vec<String>,
}

/// A record about a person.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct SubjectRecord {
    /// The name of the collection.
    pub collection: String,
    /// The key.
    pub key: String,
    /// The position in the log of the collection.
    pub seq: u64,
    /// The revision of the key, from 1.
    pub revision: u64,
    /// The commit time.
    pub timestamp: String,
    /// The document as JSON text, so that large integers are exact in all languages.
    pub document_json: String,
}

impl SubjectRecord {
    fn position(&self) -> (&str, u64) {
        (&self.collection, self.seq)
    }
}

impl SubjectExport {
    /// The collections with damaged leaves, whose records may be missing. Only on the first page.
    pub fn damaged(&self) -> Vec<&str> {
        self.damaged_collections.iter().map(String::as_str).collect()
    }

    /// Combines the pages of all groups of a cluster. The result ends where the first of them ends.
    pub fn combined(parts: Vec<SubjectExport>) -> Result<SubjectExport> {
        let mut merged = SubjectExport::default();
        let mut cursor_positions = Vec::new();
        for part in parts {
            cursor_positions.extend(part.cursor.as_deref().map(parse_cursor).transpose()?);
            merged.records.extend(part.records);
            merged.not_searched.extend(part.not_searched);
            merged.damaged_collections.extend(part.damaged_collections);
            merged.other_revisions += part.other_revisions;
            merged.other_case += part.other_case;
            merged.mentions += part.mentions;
            merged.on = part.on;
        }
        merged.not_searched.size_optimized_sort();
        merged.damaged_collections.size_optimized_sort();
        merged.records.size_optimized_sort_by(|a, b| a.position().cmp(&b.position()));
        if let Some((name, seq)) = cursor_positions.into_iter().min() {
            merged.records.retain(|record| record.position() < (name.as_str(), seq));
            merged.cursor = Some(format_cursor(&name, seq));
        }
        Ok(merged)
    }
}

impl Eraser<'_> {
    /// Returns the records about a person, from `cursor` on.
    pub fn export_subject(
        &self,
        query: &SubjectQuery<'_>,
        cursor: Option<&str>,
    ) -> Result<SubjectExport> {
        self.group_handle.check_open()?;
        let is_first_page = cursor.is_none();
        let (start_collection, start_seq) =
            cursor.map(parse_cursor).transpose()?.unwrap_or_default();
        // Waits until the prepared transactions over several shards are decided, because they can add records.
        let state = self.shard.prepared_txn_barrier().wait_for_all()?;
        let (marked_collections, not_searched) = self.searchable_collections(&state, query)?;
        let mut page = SubjectExport { on: query.collections.to_vec(), ..SubjectExport::default() };
        page.not_searched.extend(not_searched.into_iter().filter(|_| is_first_page));
        let mut bytes = 0;
        for collection in marked_collections {
            let view = &self.shard.without_expired(collection.view.clone())?;
            let name = &collection.view.descriptor.name;
            if *name < start_collection || (page.cursor.is_some() && !is_first_page) {
                continue;
            }
            let matches = collection.search(query, &Positions::default())?;
            if is_first_page {
                matches.report_damage(view, &mut page.damaged_collections, &mut page.not_searched);
                page.other_revisions += matches.other_revisions.values().flatten().count() as u64;
                page.other_case += matches.other_case_count;
                page.mentions += matches.partial_match_count;
            }
            for seq in
                matches.positions.iter().filter(|seq| *name > start_collection || *seq >= start_seq)
            {
                if bytes >= PAGE_BYTES_MAX {
                    page.cursor.get_or_insert_with(|| format_cursor(name, seq));
                    break;
                }
                let leaf = view.hide_if_expired(view.collection.read(seq)?)?;
                // It can have been erased since the search.
                let (Some(key), LedgerBodySlot::Live { body, .. }) = (leaf.key, leaf.body_slot)
                else {
                    continue;
                };
                let document_json = Document::from_trusted(body).to_json();
                bytes += RECORD_OVERHEAD_BYTES + key.len() + document_json.len();
                page.records.push(SubjectRecord {
                    collection: name.clone(),
                    key: String::from_utf8_lossy(&key).into_owned(),
                    seq,
                    revision: leaf.revision.unwrap_or(1),
                    timestamp: Timestamp::from_micros(leaf.time_us).to_string(),
                    document_json,
                });
            }
        }
        Ok(page)
    }
}

/// The cursor of a page that begins with the record `seq` of the collection `name`.
fn format_cursor(name: &str, seq: u64) -> String {
    format!("{name}:{seq}")
}

fn parse_cursor(cursor: &str) -> Result<(String, u64)> {
    let position = cursor.split_once(':').and_then(|(name, seq)| Some((name, seq.parse().ok()?)));
    let (name, seq) =
        position.ok_or_else(|| Error::invalid("invalid cursor; repeat the export without one"))?;
    Ok((name.to_owned(), seq))
}
