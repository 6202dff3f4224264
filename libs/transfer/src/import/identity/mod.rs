//! The identity of rows without a key field, so that none is stored twice.
//!
//! | rows | identity | file |
//! |---|---|---|
//! | with a key of several fields, or compared as a whole | a keyed hash of the values | `content.rs` |
//! | others | a keyed hash of the file, and the place in it | `journal.rs` |
//! | compared as a whole, after options or notations have changed | their event time, and the lasting parts of their values | `reread.rs` |
//! | compared as a whole, after `unpack`, `expand_dots` or the rounding has changed | their values, with all of these applied | `nesting.rs` |
//! | others, after the file was edited | their values, among the records of the unfinished import | `corrected.rs` |

mod content;
mod corrected;
mod journal;
mod nesting;
mod others;
mod reread;
#[cfg(test)]
mod tests;
mod values;

use std::collections::BTreeSet;

use blockdb::{Code, Collection, Error, LogBound, Result};
use ring::hmac;

use super::OnExisting;
use super::parse::Batch;
use super::run::{Begun, Request};

pub use content::{ContentKeys, common_columns, compared_columns};
pub use journal::FileEntry;
use journal::Journal;
use nesting::NestedRows;
use others::OtherRecords;
pub use reread::ReadingChanges;
use reread::RereadRows;

const OTHER_OPTIONS_NOTE: &str =
    "rows that were stored with other options are left out, and their records keep their values";

/// Recognises the stored rows of one import.
#[derive(Default)]
pub struct Identity {
    journal: Option<Journal>,
    others: OtherRecords,
    reread: Option<RereadRows>,
    nested: Option<NestedRows>,
    /// Whether rows can be stored already. Otherwise each batch keeps its size.
    pub knows_rows: bool,
}

impl Identity {
    /// Removes the items that are stored already, and returns their number.
    pub fn remove_stored(&mut self, batch: &mut Batch) -> Result<u64> {
        let count = batch.len();
        if let Some(journal) = self.journal.as_mut().filter(|_| self.knows_rows) {
            journal.remove_stored(batch)?;
        }
        // The comparisons count equal rows, so each has to see all items.
        let reread = self.reread.as_mut().map(|it| it.find(&batch.items)).transpose()?;
        let nested = self.nested.as_mut().map(|it| it.find(&batch.items)).transpose()?;
        self.others.remove_from(batch);
        for stored in reread.into_iter().chain(nested) {
            batch.items.retain(|item| item.key.as_ref().is_none_or(|key| !stored.contains(key)));
        }
        Ok((count - batch.len()) as u64)
    }

    /// Gives keys to the rows of files that have none.
    pub fn give_keys(&self, batch: &mut Batch) {
        self.journal.iter().for_each(|journal| journal.give_keys(batch));
    }
}

impl Request {
    /// Stores the decisions and the files in the profile, before the first row.
    pub(super) fn identify(&mut self, collection: &Collection, begun: &Begun) -> Result<Identity> {
        let Some(first) = &begun.first else { return Ok(Identity::default()) };
        let by_content = begun.decision.has_content_keys;
        let by_place = !by_content
            && first.key_field.is_none()
            && first.items.iter().all(|item| item.key.is_none());
        let has_journal = self.options.state.is_none()
            && (by_place || (by_content && self.options.on_existing == OnExisting::Skip));
        let open = |glance| Journal::open(collection, self, &begun.decision, glance, by_place);
        let mut journal = begun.glance.as_ref().filter(|_| has_journal).map(open).transpose()?;
        let others = if by_content {
            self.other_records(collection, begun)?
        } else {
            OtherRecords::default()
        };

        let secret = self.stored.secret.clone();
        let updated = self.stored.update(collection, |profile| {
            begun.decision.enter(&self.options, profile);
            journal.iter().for_each(|journal| journal.enter(profile, false));
        });
        match updated {
            Ok(()) if by_content && self.stored.secret != secret => {
                return Err(Error::new(
                    Code::Conflict,
                    "another first import has begun at the same time; repeat this one",
                ));
            }
            // An earlier server or node cannot store a profile, but can store the records.
            Err(error)
                if !by_content
                    && matches!(
                        error.code(),
                        Code::Unsupported | Code::PreconditionFailed | Code::TooLarge
                    ) =>
            {
                self.messages.note(&format!("the collection cannot remember this import, so a repeat does not continue it: {}", error.detail()));
                journal = journal.filter(Journal::knows_rows);
            }
            updated => updated?,
        }
        let reread = self.reread_rows(collection, begun)?;
        let nested = self.nested_rows(collection, begun)?;
        let knows_rows = reread.is_some()
            || nested.is_some()
            || !others.is_empty()
            || journal.as_ref().is_some_and(Journal::knows_rows);
        Ok(Identity { journal, others, reread, nested, knows_rows })
    }

    /// Whether rows are compared with the stored ones as a whole.
    fn compares_rows(&self, begun: &Begun) -> bool {
        begun.decision.has_content_keys
            && self.options.key_field.is_none()
            && self.options.on_existing == OnExisting::Skip
    }

    /// Reads the records if imports have nested their fields in different ways, and rows are compared as a whole.
    fn nested_rows(&self, collection: &Collection, begun: &Begun) -> Result<Option<NestedRows>> {
        let profile = &self.stored.profile;
        if !profile.reading_changes.nesting || !self.compares_rows(begun) {
            return Ok(None);
        }
        if begun.decision.changes.nesting {
            self.messages.note(OTHER_OPTIONS_NOTE);
        }
        let mut ignored = begun.decision.table.as_ref().map(|it| it.names()).unwrap_or_default();
        let compared = compared_columns(&profile.compared, &ignored);
        ignored.retain(|name| !compared.contains(name));
        NestedRows::read(collection, ignored).map(Some)
    }

    /// Reads the records that were stored with other options or notations, if the rows of a table are compared as a whole.
    fn reread_rows(&self, collection: &Collection, begun: &Begun) -> Result<Option<RereadRows>> {
        let Request { options, stored, .. } = self;
        let decision = &begun.decision;
        let changes = stored.profile.reading_changes;
        let is_needed = self.compares_rows(begun) && changes.before_seq > 0 && !options.expand_dots;
        let Some(table) = decision.table.as_ref().filter(|_| is_needed) else { return Ok(None) };
        if decision.changes.numbers || decision.changes.letters {
            self.messages.note(OTHER_OPTIONS_NOTE);
        }
        RereadRows::read(collection, &stored.profile, table.names(), decision.date_field.as_deref())
            .map(Some)
    }

    /// Reads the records that were stored before rows got keys from their values.
    fn other_records(&self, collection: &Collection, begun: &Begun) -> Result<OtherRecords> {
        let columns = begun
            .decision
            .table
            .as_ref()
            .filter(|_| !self.options.expand_dots)
            .map(|it| compared_columns(&self.stored.profile.compared, &it.names()));
        let keys =
            ContentKeys::new(Hasher::new(&self.stored.secret), self.options.key_field.as_deref())
                .within(columns);
        let is_other =
            |key: &Result<String>| !key.as_ref().is_ok_and(|it| it.starts_with(&keys.prefix));
        let erased: BTreeSet<String> =
            collection.erased_keys(LogBound::Open).filter(is_other).collect::<Result<_>>()?;
        if !erased.is_empty() {
            self.messages.note("some erased records were imported without comparing rows, so their rows are only recognised next to their neighbours");
        }
        let others = OtherRecords::read(collection, keys, &erased)?;
        if self.options.on_existing == OnExisting::Revise && !others.is_empty() {
            return Err(Error::invalid(
                "the collection has records with other keys, which these fields cannot revise; import into a new collection",
            ));
        }
        Ok(others)
    }

    /// Notes that all files were read. They are complete unless something was rejected.
    pub(super) fn conclude(
        &mut self,
        collection: &Collection,
        identity: &Identity,
        is_complete: bool,
    ) -> Result<()> {
        let Some(journal) = &identity.journal else { return Ok(()) };
        journal.note_remaining();
        if !is_complete {
            self.messages.note("correct the file or the options, and import it again; its stored rows are not stored twice");
        }
        self.stored.update(collection, |profile| journal.enter(profile, is_complete))
    }
}

/// HMAC-SHA-256 with the secret of a collection. Without the secret, nobody can test a guess of what was hashed.
#[derive(Clone, Debug)]
pub struct Hasher(hmac::Key);

impl Hasher {
    pub fn new(secret: &str) -> Self {
        Hasher(hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()))
    }

    /// The first 128 bits of the hash.
    fn hash(&self, bytes: &[u8]) -> u128 {
        let tag = hmac::sign(&self.0, bytes);
        u128::from_be_bytes(*tag.as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
    }

    /// 64 bits of the hash as text. They are enough to tell the files of one collection apart.
    fn short(&self, bytes: &[u8]) -> String {
        format!("{:016x}", self.hash(bytes) >> 64)
    }
}
