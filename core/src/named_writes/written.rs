//! Finds the records of a named write again. Their sequence numbers are assigned after the name's document is made. So this
//! document has the length that each collection had just before the commit, and the records are the next ones with the
//! transaction's id.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::api::record::{Record, format_transaction_id};
use crate::api::transaction::{CommitInfo, WrittenInfo};
use crate::collection::CollectionId;
use crate::database::Database;
use crate::document::Timestamp;
use crate::error::{Code, Error, Reason, Result};
use crate::ledger::LedgerBodySlot;
use crate::proof::LeafKind;
use crate::shard::two_phase::ReadScope;

/// The records that a transaction writes to one collection.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct WrittenPart {
    pub collection: String,
    /// The first bytes of the collection's id, which tell it from a later one with its name.
    pub id: u32,
    /// No record has a lower sequence number.
    pub from: u64,
    pub count: u64,
}

/// A part of a transaction before its commit.
#[derive(Clone, Debug)]
pub struct StagedPart {
    pub part: WrittenPart,
    /// The hash of the salts of its records.
    pub salts_hash: [u8; 32],
}

/// What a collection has of a part.
#[derive(Clone, Debug, Default)]
pub struct FoundPart {
    pub is_dropped: bool,
    pub erased_count: u64,
    /// The commit time of the records. In another group, it can be later than that of the name.
    pub time_us: i64,
    /// The records that are not erased.
    pub records: Vec<WrittenInfo>,
    pub salts_hash: [u8; 32],
}

/// What the database has of a named write.
pub(super) enum FirstRecords {
    Stored {
        commit: CommitInfo,
        /// The hash of the salts of each part.
        salts: Vec<[u8; 32]>,
    },
    Erased,
    Dropped(String),
    /// A restore or a recovery has left out some of the records.
    Incomplete,
    /// It has left out all of them, so the name is free again.
    Lost,
}

impl WrittenPart {
    /// The value of [`WrittenPart::id`] for a collection.
    pub fn short_id(id: CollectionId) -> u32 {
        let [a, b, c, d, ..] = id.0;
        u32::from_be_bytes([a, b, c, d])
    }

    /// Reads the records of `transaction` from the group that has the collection.
    pub fn read_locally(&self, database: &Database, transaction: &str) -> Result<FoundPart> {
        let shard = &database.shard;
        let view = shard
            .prepared_txn_barrier()
            .view_after_prepared_resolved(&self.collection, ReadScope::Collection)?;
        let view = shard.without_expired(view)?;
        if WrittenPart::short_id(view.collection.id) != self.id {
            return Ok(FoundPart { is_dropped: true, ..FoundPart::default() });
        }
        let mut found = FoundPart::default();
        let mut salts = Sha256::new();
        for leaf in view.leaves_from(self.from.min(view.end_seq)) {
            let leaf = leaf?;
            let is_of_transaction =
                leaf.txn.as_deref().map_or_default(format_transaction_id) == transaction;
            if leaf.kind != LeafKind::Record || !is_of_transaction {
                continue;
            }
            found.time_us = leaf.time_us;
            let leaf = view.hide_if_expired(leaf)?;
            if let LedgerBodySlot::Live { salt, .. } = &leaf.body_slot {
                salts.update(salt);
                found.records.extend(Record::from_leaf(&self.collection, leaf)?.map(
                    |Record { collection, key, seq, revision, .. }| WrittenInfo {
                        collection,
                        key,
                        seq,
                        revision,
                    },
                ));
            } else {
                found.erased_count += 1;
            }
            if found.count() == self.count {
                break;
            }
        }
        Ok(FoundPart { salts_hash: salts.finalize().into(), ..found })
    }

    fn read(&self, database: &Database, transaction: &str) -> Result<FoundPart> {
        let state = database.shard.current_state();
        let is_elsewhere =
            state.multi_group_directory().is_some_and(|it| it.is_in_other_group(&self.collection));
        let found = match database.other_groups().filter(|_| is_elsewhere) {
            Some(groups) => groups.read_written_part(self, transaction),
            None => self.read_locally(database, transaction),
        };
        match found {
            Err(error) if error.code() == Code::CollectionNotFound => {
                Ok(FoundPart { is_dropped: true, ..FoundPart::default() })
            }
            found => found,
        }
    }
}

impl FoundPart {
    fn count(&self) -> u64 {
        self.records.len() as u64 + self.erased_count
    }
}

/// Reads the records that `transaction` has written.
pub(super) fn read_first_records(
    database: &Database,
    transaction: &str,
    parts: &[WrittenPart],
) -> Result<FirstRecords> {
    let found = parts.iter().map(|part| part.read(database, transaction));
    let found: Vec<FoundPart> = found.collect::<Result<_>>()?;
    if let Some(index) = found.iter().position(|it| it.is_dropped) {
        return Ok(FirstRecords::Dropped(parts[index].collection.clone()));
    }
    Ok(match found.iter().map(FoundPart::count).sum::<u64>() {
        0 => FirstRecords::Lost,
        count if count < parts.iter().map(|part| part.count).sum() => FirstRecords::Incomplete,
        _ if found.iter().any(|it| it.erased_count > 0) => FirstRecords::Erased,
        _ => FirstRecords::Stored {
            salts: found.iter().map(|it| it.salts_hash).collect(),
            commit: CommitInfo {
                transaction: transaction.to_owned(),
                timestamp: found
                    .iter()
                    .map(|it| it.time_us)
                    .min()
                    .map(|us| Timestamp::from_micros(us).to_string()),
                records: found.into_iter().flat_map(|it| it.records).collect(),
            },
        },
    })
}

impl FirstRecords {
    /// The result of a repetition.
    pub(super) fn into_commit(self) -> Result<CommitInfo> {
        let loss = match self {
            FirstRecords::Stored { commit, .. } => return Ok(commit),
            FirstRecords::Erased => {
                let detail = "already committed: the write with this request id was stored and erased; \
                              nothing was written again";
                return Err(Error::because(Reason::AlreadyCommitted, detail));
            }
            FirstRecords::Dropped(name) if name.is_empty() => {
                "its collection has been dropped since".to_owned()
            }
            FirstRecords::Dropped(name) => format!("collection {name:?} has been dropped since"),
            FirstRecords::Incomplete | FirstRecords::Lost => {
                "a restore has left out a part of its records".to_owned()
            }
        };
        let detail = format!(
            "the write with this request id was stored, but {loss}; to store it again, use a new request id"
        );
        Err(Error::new(Code::NotFound, detail))
    }
}
