//! Imports documents whose keys may exist already: existing ones are left alone, or changed ones become revisions. This
//! uses only operations that a server has, too.

use std::collections::HashSet;

use blockdb::document::validate_key;
use blockdb::{Code, CollectionInfo, Error, OnError, Record, Result};

use super::equality::Equality;
use super::parse::Item;
use super::store::{LeftOut, Store, Write, is_about_others, of_lines, stopped};
use crate::commands::rejected::{Rejection, is_about_item};

/// Number of keys that are looked up together.
const LOOKUP_KEYS: usize = 1000;

/// What to do with a document whose key exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum OnExisting {
    /// Leave the stored document alone
    Skip,
    /// Append the document as the next revision, unless it is equal
    Revise,
    /// Reject the document
    Reject,
}

/// The treatment of existing keys in an import.
pub struct Existing {
    on_existing: OnExisting,
    equality: Equality,
    /// Number of documents that became a later revision.
    pub revised: u64,
    /// Number of documents that changed nothing.
    pub unchanged: u64,
}

impl Existing {
    /// `info` describes the collection, unless it was just created.
    pub fn new(on_existing: OnExisting, info: Option<&CollectionInfo>) -> Result<Self> {
        let equality = Equality::new(info)?;
        Ok(Existing { on_existing, equality, revised: 0, unchanged: 0 })
    }

    /// Writes items whose keys may exist.
    pub fn merge(
        &mut self,
        store: &mut Store,
        mut items: Vec<Item>,
        left_out: &mut LeftOut,
    ) -> Result<()> {
        while !items.is_empty() {
            // A key can occur several times. Each occurrence is compared with the one before it.
            let mut keys = HashSet::new();
            let (round, later) = items.into_iter().partition(|item: &Item| {
                let key = item.key.clone();
                keys.len() < LOOKUP_KEYS && key.is_none_or(|key| keys.insert(key))
            });
            self.merge_round(store, round, left_out)?;
            items = later;
        }
        Ok(())
    }

    /// Writes items with different keys.
    fn merge_round(
        &mut self,
        store: &mut Store,
        items: Vec<Item>,
        left_out: &mut LeftOut,
    ) -> Result<()> {
        // The engine rejects invalid keys, each with its line.
        let valid_key = |item: &Item| item.key.clone().filter(|key| validate_key(key).is_ok());
        let keys: Vec<String> = items.iter().filter_map(valid_key).collect();
        let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
        let mut stored = store.collection.get_many(&keys)?.into_iter();
        let mut writes: Vec<Write> = Vec::new();
        for item in items {
            let Some(newest) = valid_key(&item).and_then(|_| stored.next().flatten()) else {
                // An export can have later revisions without the first one.
                let before = item.revision.checked_sub(1).filter(|before| *before > 0);
                writes.push((item, before));
                continue;
            };
            match self.revision_before(store, &item, &newest) {
                Ok(None) => self.unchanged += 1,
                Ok(before) => writes.push((item, before)),
                Err(error) if !is_about_item(error.code()) => return Err(error),
                Err(error) if store.on_error == OnError::Stop => {
                    return Err(stopped(&item.line, error.code(), error.detail()));
                }
                Err(error) => left_out.add(Rejection::new(item.line, &error)),
            }
        }
        match store.on_error {
            OnError::Stop => self.write_all(store, &writes),
            OnError::Skip => self.write_each(store, writes, left_out),
        }
    }

    /// The revision after which `item` is appended, given the newest record of its key. `None` if nothing changes.
    fn revision_before(&self, store: &Store, item: &Item, newest: &Record) -> Result<Option<u64>> {
        if item.is_numbered && item.revision > newest.revision {
            return Ok(Some(item.revision - 1));
        }
        if self.on_existing == OnExisting::Skip {
            return Ok(None);
        }
        if !item.is_numbered {
            let is_equal = self.equality.is_equal(&newest.document, &item.document);
            return Ok((!is_equal).then_some(newest.revision));
        }
        let stored = match item.revision == newest.revision {
            true => Some(newest.clone()),
            false => store.collection.get_revision(&newest.key, item.revision)?,
        };
        match stored.is_some_and(|stored| self.equality.is_equal(&stored.document, &item.document))
        {
            true => Ok(None),
            false => Err(Error::new(
                Code::DuplicateKey,
                format!("key {:?} has another document as revision {}", newest.key, item.revision),
            )),
        }
    }

    /// Writes all documents or none.
    fn write_all(&mut self, store: &mut Store, writes: &[Write]) -> Result<()> {
        let (Some(first), Some(last)) = (writes.first(), writes.last()) else { return Ok(()) };
        let written = self.write_together(store, writes);
        written.map_err(|error| of_lines(&error, 0, &first.0.line, &last.0.line))
    }

    /// Writes the documents, and leaves out those that are rejected.
    fn write_each(
        &mut self,
        store: &mut Store,
        writes: Vec<Write>,
        left_out: &mut LeftOut,
    ) -> Result<()> {
        let (mut new, mut changed) = (Vec::new(), Vec::new());
        for (item, before) in writes {
            match before {
                None => new.push(item),
                before => changed.push((item, before)),
            }
        }
        store.insert(new, left_out)?;
        match self.write_together(store, &changed) {
            // One of them was rejected, or another client has changed a record. The others can still be written.
            Err(error) if is_about_item(error.code()) || is_about_others(error.code()) => {
                for (item, before) in changed {
                    let before = before.unwrap_or_default();
                    self.revised += u64::from(store.put(item, before, left_out)?);
                }
                Ok(())
            }
            written => written,
        }
    }

    /// Writes all documents in one transaction.
    fn write_together(&mut self, store: &mut Store, writes: &[Write]) -> Result<()> {
        if writes.is_empty() {
            return Ok(());
        }
        store.commit(writes)?;
        let revised = writes.iter().filter(|(_, before)| before.is_some()).count() as u64;
        self.revised += revised;
        store.inserted += writes.len() as u64 - revised;
        Ok(())
    }
}
