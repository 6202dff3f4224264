//! The names that 0.3 has stored as results that expire. They become records, so that they last like all others: when a single
//! database is opened, and at the first named write of a cluster.
//! Only their request slots are known, and a slot belongs to one token.

use serde::{Deserialize, Serialize};

use super::secret::NameSecret;
use super::written::{self, FirstRecords, WrittenPart};
use super::{NameReader, other_request_error, request_hash};
use crate::api::record::format_transaction_id;
use crate::api::request::RequestName;
use crate::api::transaction::CommitInfo;
use crate::database::Database;
use crate::document::Document;
use crate::error::{Code, Result};
use crate::shard::entry::idempotency::{NO_DIGEST, RequestResult, RequestResults};
use crate::shard::state::CollectionView;
use crate::transaction::{KeyPrecondition, TransactionOptions, TransactionSession, WriteItem};

const NAMES_PER_COMMIT: usize = 10_000;
/// The records of some names can be in the archive.
const TIMEOUT_MS: u64 = 600_000;

/// The document of an inherited name.
#[derive(Deserialize, Serialize)]
struct InheritedName {
    /// The hash of the request. A function has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    request: Option<String>,
    /// The id that the records have. It is empty for a single insert or put.
    transaction: String,
    parts: Vec<WrittenPart>,
}

/// The options of a transaction that lasts while the names are stored.
pub(super) fn options() -> TransactionOptions {
    TransactionOptions { timeout_ms: TIMEOUT_MS, ..TransactionOptions::default() }
}

/// Stores the inherited names of a single database that has just been opened for writing.
pub(crate) fn store_at_opening(database: &Database) -> Result<()> {
    if results(database).names().next().is_none() {
        return Ok(());
    }
    match NameSecret::load_or_create(database) {
        // The first named write tries again.
        Err(error) if error.code() == Code::StorageFull => database.shard.env.check_healthy(),
        result => result.map(drop),
    }
}

/// The stored results whose names can be inherited. With several groups, each has only a part of a result, and they expire there.
pub(super) fn results(database: &Database) -> RequestResults {
    let state = database.shard.snapshot();
    match state.multi_group_directory() {
        Some(_) => RequestResults::default(),
        None => state.request_results.clone(),
    }
}

/// Writes a record for each name in `results` to the collection of `view`.
pub(super) fn store(
    database: &Database,
    view: &CollectionView,
    secret: NameSecret<'_>,
    results: &RequestResults,
) -> Result<()> {
    let names: Vec<_> = results.names().collect();
    for chunk in names.chunks(NAMES_PER_COMMIT) {
        let session =
            TransactionSession::begin(&database.shard, &database.locks, options(), None, None)?;
        for (slot, result) in chunk {
            let document = Document::from_serialize(&describe(database, result))?;
            let item = WriteItem { key: secret.key_of_slot(**slot), document };
            session.write(view, item, KeyPrecondition::MustNotExist)?;
        }
        session.commit(None)?;
    }
    Ok(())
}

fn describe(database: &Database, result: &RequestResult) -> InheritedName {
    let state = database.shard.current_state();
    let parts = result.seq_ranges.iter().map(|(id, from, count)| WrittenPart {
        collection: state.collections.get(id).map_or_default(|it| it.descriptor.name.to_string()),
        id: WrittenPart::short_id(*id),
        from: *from,
        count: u64::from(*count),
    });
    let parts: Vec<WrittenPart> = parts.collect();
    let transaction = result.txn.map_or_default(|id| format_transaction_id(&id));
    let request = match written::read_first_records(database, &transaction, &parts) {
        Ok(FirstRecords::Stored { salts, .. }) if result.digest != NO_DIGEST => {
            Some(request_hash(&salts, result.digest))
        }
        // An unreadable record must not stop all named writes. Its name stays used, so a repetition is refused.
        _ => None,
    };
    InheritedName { request, transaction, parts }
}

/// Returns the commit that a request with `name` on `slot` repeats. Fails like [`Names::find`](super::Names::find).
pub(super) fn find(
    database: &Database,
    secret: NameSecret<'_>,
    (name, slot): (&RequestName, [u8; 16]),
    read: NameReader<'_>,
) -> Result<Option<CommitInfo>> {
    let Some(record) = read(&secret.key_of_slot(slot))? else { return Ok(None) };
    let InheritedName { request, transaction, parts } = record.document.deserialize()?;
    let content = name.content.filter(|_| !name.is_function);
    match written::read_first_records(database, &transaction, &parts)? {
        FirstRecords::Lost => Ok(None),
        FirstRecords::Stored { salts, .. }
            if content.map(|it| request_hash(&salts, it)) != request =>
        {
            Err(other_request_error())
        }
        first => first.into_commit().map(Some),
    }
}
