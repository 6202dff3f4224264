//! Basic types of two-phase commit: transaction ids, participants and outcomes.

use std::fmt;

use sha2::{Digest, Sha256};

use crate::disk::fields::{BinaryField, impl_binary_field};
use crate::error::{Code, Error, Result, check_limit};
use crate::host::Random;
use crate::limits::PARTICIPANTS_MAX;
use crate::proof::Hash;

/// Id of a transaction over several shards. It is a UUIDv7 (RFC 9562 section 5.7), whose first 48 bits contain the
/// start time. If a transaction is tried again, it gets a new id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TxnId(pub [u8; 16]);
impl_binary_field!(TxnId { 0 });

impl TxnId {
    /// Creates the id of a transaction that starts at `wall_us`, in microseconds since the epoch.
    pub fn new(wall_us: i64, random: &dyn Random) -> Self {
        let bits: [u8; 10] = random.random_bytes();
        let millis = u64::try_from(wall_us / 1000).unwrap_or(0);
        let id = uuid::Builder::from_unix_timestamp_millis(millis, &bits).into_uuid();
        TxnId(*id.as_bytes())
    }

    /// Reads the text that `Display` writes.
    pub fn parse(text: &str) -> Option<Self> {
        uuid::Uuid::try_parse(text).ok().map(|id| TxnId(id.into_bytes()))
    }

    /// Returns the start time, in milliseconds since the epoch.
    pub fn started_ms(self) -> u64 {
        self.0[..6].iter().fold(0, |millis, byte| millis << 8 | u64::from(*byte))
    }
}

impl fmt::Display for TxnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        uuid::Uuid::from_bytes(self.0).fmt(f)
    }
}

/// Outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum TxnVerdict {
    /// All its writes become visible.
    Commit = 1,
    /// None of its writes becomes visible.
    Abort = 2,
}

impl BinaryField for TxnVerdict {
    fn encode_to(&self, out: &mut Vec<u8>) {
        out.push(*self as u8);
    }

    fn decode_from(from: &mut &[u8]) -> Option<Self> {
        let number = u8::decode_from(from)?;
        [TxnVerdict::Commit, TxnVerdict::Abort].into_iter().find(|verdict| *verdict as u8 == number)
    }
}

impl fmt::Display for TxnVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            TxnVerdict::Commit => "committed",
            TxnVerdict::Abort => "aborted",
        })
    }
}

/// A participant and the digest of the records it has prepared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PrepareVote {
    /// The participant.
    pub shard: u32,
    /// Result of [`prepared_batch_digest`] for its records. A COMMIT requires it for every participant.
    pub digest: Option<Hash>,
}
impl_binary_field!(PrepareVote { shard, digest });

/// The decision of the primary shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnDecision {
    /// The outcome.
    pub verdict: TxnVerdict,
    /// The attempt for which it was made.
    pub attempt: u32,
    /// Time of the decision, in microseconds since the epoch.
    pub time_us: i64,
    /// All participants with their digests, sorted by shard. For ABORT, only the known ones.
    pub votes: Vec<PrepareVote>,
}

/// The parameters of a Prepare, except for the records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrepareParams {
    /// The transaction.
    pub txn: TxnId,
    /// Number of the protocol run with this id. Messages of different runs do not belong together.
    pub attempt: u32,
    /// The participant whose log contains the decision.
    pub primary_shard: u32,
    /// The participant that this shard is.
    pub local_shard: u32,
    /// All participants in ascending order, including `primary_shard` and `local_shard`.
    pub participants: Vec<u32>,
}

impl PrepareParams {
    pub(in crate::shard) fn validate(&self) -> Result<()> {
        let shards = &self.participants;
        check_limit("the number of shards of a transaction", shards.len(), PARTICIPANTS_MAX)?;
        let is_ascending = shards.windows(2).all(|pair| pair[0] < pair[1]);
        match is_ascending
            && shards.contains(&self.primary_shard)
            && shards.contains(&self.local_shard)
        {
            true => Ok(()),
            false => Err(Error::invalid(format!(
                "transaction {}: participants {shards:?} must ascend and include home {}, own {}",
                self.txn, self.primary_shard, self.local_shard
            ))),
        }
    }
}

/// Description of a prepared transaction, for finding out its decision and ending it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreparedInfo {
    /// Parameters of the Prepare.
    pub params: PrepareParams,
    /// When it was prepared, in microseconds since the epoch.
    pub prepared_at_us: i64,
    /// Digest of the records in this shard.
    pub digest: Hash,
}

/// Hashes the prepared records of a participant. The digest is SHA-256 over a domain string, the transaction
/// id and the records as logged. The decision contains the digests of all participants. So it can be proved
/// that the parts belong to one transaction.
pub fn prepared_batch_digest(txn: TxnId, batch_payload: &[u8]) -> Hash {
    let mut hasher = Sha256::new();
    hasher.update(b"blockdb/staged/v1\n");
    hasher.update(txn.0);
    hasher.update(batch_payload);
    hasher.finalize().into()
}

pub(in crate::shard) fn conflict_error(detail: String) -> Error {
    Error::new(Code::Conflict, detail)
}
