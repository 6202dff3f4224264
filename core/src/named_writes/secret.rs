//! The secret with which names are hashed. It is a record of the collection, so it is wherever the names are. A party that has
//! only the leaves of this collection cannot test a guess of a name.

use sha2::{Digest, Sha256};

use super::{NAMES_COLLECTION, inherited};
use crate::api::record::Record;
use crate::api::request::RequestName;
use crate::collection::CollectionOptions;
use crate::database::Database;
use crate::document::{Document, Object, Value};
use crate::error::{Code, Error, Result};
use crate::host::{supervision, suspension};
use crate::shard::state::CollectionView;
use crate::text::hex;
use crate::transaction::locks::LockMode;
use crate::transaction::{KeyPrecondition, TransactionSession, WriteItem};

/// The key of the record, and the field of its document.
const SECRET: &str = "secret";
/// The field that says that the collection has inherited names.
const INHERITED: &str = "inherited";

/// The document with the random bytes.
#[derive(Clone, Copy)]
pub(super) struct NameSecret<'a>(pub &'a Document);

impl<'a> NameSecret<'a> {
    /// `None` if the database has had no named write.
    pub fn load(database: &'a Database) -> Result<Option<Self>> {
        if let Some(document) = database.name_secret.get() {
            return Ok(Some(NameSecret(document)));
        }
        let state = database.shard.current_state();
        let view = match state.by_name(NAMES_COLLECTION) {
            Err(error) if error.code() == Code::CollectionNotFound => return Ok(None),
            view => view?,
        };
        let Some(leaf) = view.get(SECRET.as_bytes(), None)? else { return Ok(None) };
        let Some(record) = Record::from_leaf(NAMES_COLLECTION, leaf)? else { return Ok(None) };
        // A copy does not keep the whole block in memory.
        let document = Document::from_trusted(record.document.as_bytes().to_vec().into());
        Ok(Some(NameSecret(database.name_secret.get_or_init(|| document))))
    }

    pub fn load_or_create(database: &'a Database) -> Result<Self> {
        loop {
            if let Some(secret) = NameSecret::load(database)? {
                return Ok(secret);
            }
            let options = CollectionOptions::new().if_not_exists(true);
            let view = database.create_with_any_name(NAMES_COLLECTION, &options, &None)?;
            // After a cancellation, the next caller would have to begin again.
            let create = || supervision::run_unsupervised(|| create(database, &view));
            suspension::run_blocking(create).map_err(Error::with_definite_outcome)?;
        }
    }

    /// The key of the first use of a name.
    pub fn key_of(self, name: &RequestName) -> String {
        self.key(name.tenant, name.hash)
    }

    /// The key of the inherited name that had this request slot.
    pub fn key_of_slot(self, slot: [u8; 16]) -> String {
        self.key([0xff; 16], slot)
    }

    /// Whether the collection has inherited names.
    pub fn has_inherited_names(self) -> Result<bool> {
        Ok(self.0.get(INHERITED)?.is_some())
    }

    fn key(self, scope: [u8; 16], name: [u8; 16]) -> String {
        let hash =
            Sha256::new().chain_update(self.0.as_bytes()).chain_update(scope).chain_update(name);
        hex(&hash.finalize()[..16])
    }
}

/// Writes the secret, unless another writer is faster. It comes after the inherited names, so that they are complete if it exists.
fn create(database: &Database, view: &CollectionView) -> Result<()> {
    let Database { shard, locks, .. } = database;
    let session = TransactionSession::begin(shard, locks, inherited::options(), None, None)?;
    if session.get(view, SECRET, LockMode::Exclusive)?.is_some() {
        return Ok(());
    }
    let bytes: [u8; 32] = shard.env.host.random.random_bytes();
    let mut fields = Object::from_iter([(SECRET, Value::from(hex(&bytes)))]);
    let results = inherited::results(database);
    if results.names().next().is_some() {
        fields.insert(INHERITED, true);
    }
    let document = Document::from_value(&fields)?;
    inherited::store(database, view, NameSecret(&document), &results)?;
    let item = WriteItem { key: SECRET.to_owned(), document };
    session.write(view, item, KeyPrecondition::MustNotExist)?;
    session.commit(None).map(drop)
}
