//! The secret with which names are hashed. It is the first record of the collection, so it is wherever the names are. A party
//! that has only the leaves of this collection cannot test a guess of a name.

use sha2::{Digest, Sha256};

use super::NAMES_COLLECTION;
use crate::api::record::Record;
use crate::api::request::RequestName;
use crate::collection::CollectionOptions;
use crate::database::Database;
use crate::document::{Document, Object, Value};
use crate::error::{Code, Error, Result};
use crate::text::hex;
use crate::transaction::{KeyPrecondition, WriteCaller, WriteItem, write_one};

/// The key of the record, and the field of its document.
const SECRET: &str = "secret";

/// The document with the random bytes.
pub(super) struct NameSecret(Document);

impl NameSecret {
    /// `None` if the database has had no named write.
    pub fn load(database: &Database) -> Result<Option<Self>> {
        let state = database.shard.current_state();
        let view = match state.by_name(NAMES_COLLECTION) {
            Err(error) if error.code() == Code::CollectionNotFound => return Ok(None),
            view => view?,
        };
        let Some(leaf) = view.get(SECRET.as_bytes(), None)? else { return Ok(None) };
        Ok(Record::from_leaf(NAMES_COLLECTION, leaf)?.map(|record| NameSecret(record.document)))
    }

    pub fn load_or_create(database: &Database) -> Result<Self> {
        if let Some(secret) = NameSecret::load(database)? {
            return Ok(secret);
        }
        let options = CollectionOptions::new().if_not_exists(true);
        let view = database.create_with_any_name(NAMES_COLLECTION, &options, &None)?;
        let bytes: [u8; 32] = database.shard.env.host.random.random_bytes();
        let fields = Object::from_iter([(SECRET, Value::from(hex(&bytes)))]);
        let item = WriteItem { key: SECRET.to_owned(), document: Document::from_value(&fields)? };
        let written = write_one(
            &database.shard,
            &database.locks,
            &view,
            item,
            KeyPrecondition::MustNotExist,
            WriteCaller::default(),
            || Ok(()),
        );
        match written {
            Ok(written) => Ok(NameSecret(written.item.document)),
            // Another writer was faster.
            Err(error) if error.code() == Code::DuplicateKey => {
                NameSecret::load(database)?.ok_or(error)
            }
            Err(error) => Err(Error::with_definite_outcome(error)),
        }
    }

    /// The key of the first use of a name.
    pub fn key_of(&self, name: &RequestName) -> String {
        let hash = Sha256::new()
            .chain_update(self.0.as_bytes())
            .chain_update(name.tenant)
            .chain_update(name.hash);
        hex(&hash.finalize()[..16])
    }
}
