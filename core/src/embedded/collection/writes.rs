//! Inserts and puts single records, and chooses their keys.

use super::CollectionRef;
use crate::api::range::{IntoItem, KeyedDocument};
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::collection::name::is_reserved_name;
use crate::collection::{CollectionOptions, DEFAULT_COLLECTION_NAME};
use crate::database::Database;
use crate::document::{Document, Timestamp, key_from_value, validate_key};
use crate::error::{Code, Error, Result};
use crate::host::non_blocking;
use crate::host::suspension::{self, run_suspendable};
use crate::query::decoding::check_value_count;
use crate::shard::entry::idempotency::IdempotencyKey;
use crate::shard::metrics::CountedOp;
use crate::shard::state::CollectionView;
use crate::transaction::{KeyPrecondition, WriteCaller, WriteItem, WrittenRecord, write_one};

impl CollectionRef<'_> {
    /// Returns the view for a write outside of transactions.
    pub fn writable_view(&self) -> Result<CollectionView> {
        let view = self.writable_view_in_transaction()?;
        view.descriptor.check_follower_write(|_| false)?;
        Ok(view)
    }

    /// Returns the view for writing. Creates the default collection on its first write.
    pub fn writable_view_in_transaction(&self) -> Result<CollectionView> {
        self.database.check_writable()?;
        if is_reserved_name(self.name) {
            return Err(Error::new(
                Code::PermissionDenied,
                format!("collection {:?} is reserved; only the database writes to it", self.name),
            ));
        }
        match self.view() {
            Err(error)
                if error.code() == Code::CollectionNotFound
                    && self.name == DEFAULT_COLLECTION_NAME =>
            {
                non_blocking::check_may_block()?;
                let options = CollectionOptions::new().if_not_exists(true);
                self.database.create_collection(DEFAULT_COLLECTION_NAME, &options, self.actor)
            }
            result => result,
        }
    }

    /// Determines the key of an item: the given one, the one in the key field, or a new one.
    pub fn assign_key(&self, view: &CollectionView, item: impl IntoItem) -> Result<WriteItem> {
        let (explicit_key, document) = item.into_item();
        let key = choose_key(view, self.database, explicit_key, &document)?;
        validate_key(&key)?;
        check_value_count(&document)?;
        Ok(WriteItem { key, document })
    }

    /// Returns a record that was just written.
    pub fn written_record(&self, written: WrittenRecord) -> Record {
        let WrittenRecord { item, seq, revision, time_us, schema_version } = written;
        Record {
            collection: self.name.to_owned(),
            key: item.key,
            seq,
            revision,
            timestamp: Timestamp::from_micros(time_us),
            schema: Some(u64::from(schema_version)).filter(|version| *version > 0),
            transaction: None,
            actor: self.actor.as_deref().map(str::to_owned),
            document: item.document,
        }
    }

    /// Inserts one item. With a `request_id`, a repeated request returns the first result.
    pub fn insert(&self, item: KeyedDocument, request_id: Option<&RequestId>) -> Result<Record> {
        let Some(request_id) = request_id else {
            return run_suspendable(|| self.execute_insert(item, None));
        };
        self.write_once(
            &self.id_with_insert(&item, request_id),
            |idempotency_key| self.execute_insert(item.clone(), Some(idempotency_key)),
            |collection| collection.insert(item.clone()),
        )
    }

    /// The request id with a hash of the insert's content.
    pub fn id_with_insert(&self, item: &KeyedDocument, request_id: &RequestId) -> RequestId {
        let key = item.key.as_deref().unwrap_or_default();
        let content = [b"insert", self.name.as_bytes(), key.as_bytes(), item.document.as_bytes()];
        request_id.with_content_hash(&content)
    }

    fn execute_insert(
        &self,
        item: KeyedDocument,
        idempotency_key: Option<IdempotencyKey>,
    ) -> Result<Record> {
        let view = self.writable_view()?;
        self.write(
            &view,
            CountedOp::Insert,
            self.assign_key(&view, item)?,
            KeyPrecondition::MustNotExist,
            idempotency_key,
        )
    }

    /// Writes a record, and counts this as `operation`.
    fn write(
        &self,
        view: &CollectionView,
        operation: CountedOp,
        item: WriteItem,
        precondition: KeyPrecondition,
        idempotency_key: Option<IdempotencyKey>,
    ) -> Result<Record> {
        let shard = &self.database.shard;
        let locks = &self.database.locks;
        let caller = WriteCaller { actor: self.actor.clone(), idempotency_key };
        let write = || {
            write_one(
                shard,
                locks,
                view,
                item,
                precondition,
                caller,
                suspension::check_not_cancelled,
            )
        };
        self.with_stats(view, operation, write).map(|written| self.written_record(written))
    }

    /// Appends a revision. With a `request_id`, a repeated request returns the first result.
    pub fn put(
        &self,
        key: &str,
        document: Document,
        expected_revision: Option<u64>,
        request_id: Option<&RequestId>,
    ) -> Result<Record> {
        let Some(request_id) = request_id else {
            return run_suspendable(|| self.execute_put(key, document, expected_revision, None));
        };
        let expected_revision_bytes = expected_revision.map_or([0; 9], |expected_revision| {
            let mut bytes = [1; 9];
            bytes[1..].copy_from_slice(&expected_revision.to_le_bytes());
            bytes
        });
        let content: [&[u8]; 5] = [
            b"put",
            self.name.as_bytes(),
            key.as_bytes(),
            document.as_bytes(),
            &expected_revision_bytes,
        ];
        self.write_once(
            &request_id.with_content_hash(&content),
            |once| self.execute_put(key, document.clone(), expected_revision, Some(once)),
            |collection| collection.put(key, document.clone(), expected_revision),
        )
    }

    fn execute_put(
        &self,
        key: &str,
        document: Document,
        expected_revision: Option<u64>,
        idempotency_key: Option<IdempotencyKey>,
    ) -> Result<Record> {
        self.put_to_view(&self.writable_view()?, key, document, expected_revision, idempotency_key)
    }

    /// Appends a revision to the collection of `view`, even if its name now belongs to another one.
    pub fn put_to_view(
        &self,
        view: &CollectionView,
        key: &str,
        document: Document,
        expected_revision: Option<u64>,
        idempotency_key: Option<IdempotencyKey>,
    ) -> Result<Record> {
        let item = self.assign_key(view, (key, document))?;
        self.write(
            view,
            CountedOp::Put,
            item,
            KeyPrecondition::Revision(expected_revision),
            idempotency_key,
        )
    }
}

/// Returns the key of a document: the given one, the one in the key field, or a new one.
fn choose_key(
    view: &CollectionView,
    database: &Database,
    explicit_key: Option<String>,
    document: &Document,
) -> Result<String> {
    let field = view.descriptor.settings.key_field.as_deref();
    let field_key = match field {
        Some(field) => document.get(field)?.map(|value| key_from_value(&value)).transpose(),
        None => Ok(None),
    };
    let field_key = field_key.map_err(|error| {
        Error::invalid(format!("key field {:?}: {}", field.unwrap_or_default(), error.detail()))
    })?;
    match (explicit_key, field_key) {
        (Some(explicit_key), Some(field_key)) if explicit_key != field_key => {
            Err(Error::invalid(format!(
                "key {explicit_key:?} and key field {:?} with {field_key:?} disagree",
                field.unwrap_or_default()
            )))
        }
        (Some(key), _) | (None, Some(key)) => Ok(key),
        // With a generated key, a repeated document would be stored twice.
        (None, None) => match field {
            Some(field) => Err(Error::invalid(format!(
                "the document lacks the key field {field:?}; add this field, or pass a key"
            ))),
            None => Ok(new_key(database)),
        },
    }
}

/// Returns a new key that is greater than all earlier ones, because the engine handles ascending keys
/// fastest.
fn new_key(database: &Database) -> String {
    let env = &database.shard.env;
    env.key_generator.next(env.commit_clock.now_us(), &*env.host.random).to_string()
}
