//! Named writes. A write that a program has given a name is a transaction that also inserts a small record into the
//! collection `_requests`. So the name is locked, committed, replicated, backed up and restored like any key, and needs no
//! memory. In a sharded cluster, this collection is in group 0.
//!
//! Several tokens can use one name for different content. Each *use* has a record. The key of the first one is a keyed hash of
//! the tenant and the name, and the keys of further ones add a number.
//!
//! A use has no key and no document of its write. It says where the records begin (`written.rs`), and has a hash of the request
//! whose key is made of their salts. An erasure removes a salt, and then no guess can be tested against the hash.
//! `docs/internals/format/names.md` has the format.

pub(crate) mod inherited;
mod secret;
#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
pub(crate) mod written;

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use self::secret::NameSecret;
use self::written::{FirstRecords, StagedPart, WrittenPart};
use crate::api::engine::{Engine, TransactionSession};
use crate::api::record::Record;
use crate::api::request::{RequestId, RequestName};
use crate::api::transaction::{CommitInfo, Transaction, already_committed_error};
pub(crate) use crate::collection::name::NAMES_COLLECTION;
use crate::database::Database;
use crate::document::Document;
use crate::embedded::transaction::EmbeddedSession;
use crate::error::{Code, Error, Reason, Result};
use crate::host::suspension;
use crate::shard::entry::idempotency::request_id_reused_error;
use crate::shard::environment::feature_level::FeatureLevel;
use crate::text::hex;
use crate::transaction::TransactionOptions;

/// Reads the record of [`NAMES_COLLECTION`] with a key.
pub(crate) type NameReader<'a> = &'a dyn Fn(&str) -> Result<Option<Record>>;

/// The document of one use of a name.
#[derive(Deserialize, Serialize)]
struct NameUse {
    /// The hash of the request. A function has one only if its caller has bound the name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    request: Option<String>,
    /// Whether a function of the program has made the writes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    function: bool,
    parts: Vec<WrittenPart>,
}

/// What the earlier uses of a name mean for a request.
#[derive(Default)]
struct EarlierUses {
    /// The commit that the request repeats.
    repeated: Option<CommitInfo>,
    /// The collections that other tokens have written under this name, by requests that cannot be compared with this one.
    undecided_collections: Vec<String>,
    count: usize,
}

/// The names in group 0 of a database, as one caller sees them.
#[derive(Clone, Copy)]
pub(crate) struct Names<'a> {
    pub database: &'a Arc<Database>,
    pub actor: Option<&'a str>,
}

impl Database {
    /// Returns the name of `id`, if it has one. In a cluster that is being upgraded, names count as ordinary request ids.
    pub(crate) fn lasting_name(&self, id: &RequestId) -> Option<RequestName> {
        id.name.filter(|_| self.shard.env.feature_levels.all_nodes_support(FeatureLevel::NAMES))
    }
}

impl Names<'_> {
    /// Returns the commit that a request with this name repeats. `slot` is its request slot. Fails if the name was used for another
    /// request, or if the records of the commit are erased or dropped.
    pub fn find(
        &self,
        name: &RequestName,
        slot: [u8; 16],
        read: NameReader<'_>,
    ) -> Result<Option<CommitInfo>> {
        let Some(secret) = NameSecret::load(self.database)? else { return Ok(None) };
        if let Some(commit) = self.compare(name, &secret.key_of(name), read)?.repeated {
            return Ok(Some(commit));
        }
        self.check_unused_by_other_kind_of_call(secret, name, read)?;
        match secret.has_inherited_names()? {
            true => inherited::find(self.database, secret, (name, slot), read),
            false => Ok(None),
        }
    }

    /// An update and the other calls store a name under different keys.
    fn check_unused_by_other_kind_of_call(
        &self,
        secret: NameSecret<'_>,
        name: &RequestName,
        read: NameReader<'_>,
    ) -> Result<()> {
        for record in uses_of(&secret.key_of(&name.for_other_kind_of_call()), read) {
            if self.is_own(&record?) {
                return Err(other_request_error());
            }
        }
        Ok(())
    }

    /// Locks the name in `session`, and adds its record to the writes. `parts` are the other writes of the transaction. Without
    /// any, the name stays unused. Fails with `already_committed` if the transaction is a repetition.
    pub fn claim(
        &self,
        session: &EmbeddedSession,
        name: &RequestName,
        mut parts: Vec<StagedPart>,
    ) -> Result<()> {
        let secret = NameSecret::load_or_create(self.database)?;
        let first_key = secret.key_of(name);
        let uses =
            self.compare(name, &first_key, &|key| session.get(NAMES_COLLECTION, key, true))?;
        if let Some(commit) = uses.repeated {
            return Err(already_committed_error(&commit));
        }
        self.check_unused_by_other_kind_of_call(secret, name, &|key| {
            session.get(NAMES_COLLECTION, key, false)
        })?;
        if parts.iter().any(|it| uses.undecided_collections.contains(&it.part.collection)) {
            return Err(request_id_reused_error(
                "another token has stored it in the same collection, and this one may be a repetition; if it is \
                 not, use a new name. Names that are bound to their request can be compared",
            ));
        }
        if parts.is_empty() {
            return Ok(());
        }
        parts.sort_by(|a, b| a.part.collection.cmp(&b.part.collection));
        let salts: Vec<[u8; 32]> = parts.iter().map(|it| it.salts_hash).collect();
        let name_use = NameUse {
            request: name.content.map(|content| request_hash(&salts, content)),
            function: name.is_function,
            parts: parts.into_iter().map(|it| it.part).collect(),
        };
        session
            .insert_name(key_of_use(&first_key, uses.count), Document::from_serialize(&name_use)?)
    }

    fn is_own(&self, record: &Record) -> bool {
        record.actor.as_deref() == self.actor
    }

    fn compare(
        &self,
        name: &RequestName,
        first_key: &str,
        read: NameReader<'_>,
    ) -> Result<EarlierUses> {
        let mut uses = EarlierUses::default();
        for record in uses_of(first_key, read) {
            let record = record?;
            if record.seq == 0 {
                let detail = "an earlier transaction of the same commit has this name";
                return Err(Error::new(Code::Conflict, detail));
            }
            uses.count += 1;
            let name_use: NameUse = record.document.deserialize()?;
            let is_own = self.is_own(&record);
            let is_same_kind = name_use.function == name.is_function;
            if !is_own && !is_same_kind {
                continue;
            }
            let transaction = record.transaction.as_deref().unwrap_or_default();
            let first = written::read_first_records(self.database, transaction, &name_use.parts)?;
            let is_equal = match (&first, &name_use.request, name.content) {
                (FirstRecords::Lost, ..) => continue,
                _ if !is_same_kind => Some(false),
                (FirstRecords::Stored { salts, .. }, Some(hash), Some(content)) => {
                    Some(*hash == request_hash(salts, content))
                }
                _ => None,
            };
            match (is_equal, is_own) {
                (Some(true), _) | (None, true) => {
                    uses.repeated = Some(first.into_commit()?);
                    break;
                }
                (Some(false), true) => return Err(other_request_error()),
                (Some(false), false) => {}
                (None, false) => uses
                    .undecided_collections
                    .extend(name_use.parts.into_iter().map(|part| part.collection)),
            }
        }
        Ok(uses)
    }
}

/// The records of all uses of a name.
fn uses_of<'a>(
    first_key: &'a str,
    read: NameReader<'a>,
) -> impl Iterator<Item = Result<Record>> + 'a {
    (0..).map_while(move |number| read(&key_of_use(first_key, number)).transpose())
}

fn key_of_use(first_key: &str, number: usize) -> String {
    if number == 0 { first_key.to_owned() } else { format!("{first_key}/{number}") }
}

fn request_hash(salts: &[[u8; 32]], content: u64) -> String {
    let hash = Sha256::new().chain_update(salts.as_flattened()).chain_update(content.to_le_bytes());
    hex(&hash.finalize()[..8])
}

fn other_request_error() -> Error {
    request_id_reused_error(
        "that write is stored, and this one differs from it; a repetition needs nothing more, and a new write \
         needs a new name",
    )
}

/// Executes a write with a lasting name, unless it is a repetition. `write` gets a function that begins a transaction of `engine`,
/// and must commit under `id`. `replay` makes the result of a repetition from the first commit.
pub(crate) fn execute_once<T>(
    engine: &Arc<dyn Engine>,
    id: &RequestId,
    options: TransactionOptions,
    write: impl FnOnce(&dyn Fn() -> Result<Transaction>) -> Result<T>,
    replay: impl FnOnce(CommitInfo) -> Result<T>,
) -> Result<T> {
    // These steps must not run again because of a wait, so they block the thread.
    suspension::run_cancellable(|| {
        if let Some(commit) = engine.find_commit(id, None)? {
            return replay(commit);
        }
        if id.name.is_some_and(|name| name.is_only_repetition) {
            return Err(Error::new(Code::StorageFull, "there is no room for a new write"));
        }
        let error = match write(&|| Transaction::begin_on(engine.clone(), options)) {
            Ok(result) => return Ok(result),
            Err(error) => error.of_named_write(),
        };
        // A twin may have committed meanwhile, and its records may have caused the error.
        let may_come_from_twin = error.reason() == Some(Reason::AlreadyCommitted)
            || !error.outcome_unknown() && !error.retryable();
        if may_come_from_twin && let Some(commit) = engine.find_commit(id, None)? {
            return replay(commit);
        }
        Err(error)
    })
}
