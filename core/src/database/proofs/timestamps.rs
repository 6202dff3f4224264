//! Time stamps of checkpoints: keeping them, and adding the earliest one to a receipt.
//!
//! Each is a record `timestamp/<collection id>/<size>` of the system collection of group 0. So all nodes and backups
//! have it, it stays when its collection moves or is restored, and it needs no memory. The keys of a collection are
//! sorted by size.

use std::sync::Arc;

use crate::collection::CollectionId;
use crate::database::Database;
use crate::database::handle::GroupHandle;
use crate::database::proofs::{LeafInclusion, consistency_proof, is_checkpoint_of_log};
use crate::document::{Document, Object, Value};
use crate::error::{Code, Error, Result};
use crate::ledger::StoredLeaf;
use crate::proof::timestamp::{EarlierStamp, timestamp_line};
use crate::proof::{Checkpoint, LeafKind, Note, NoteSignature};
use crate::shard::Shard;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::entry::signed::SignedNote;
use crate::shard::read::KeyRange;
use crate::shard::state::CollectionView;

const TIMESTAMP_KEY_PREFIX: &str = "timestamp/";
/// The system collection gets a time stamp after this number of leaves, even if all of them are time stamps. This
/// limits the search for other leaves.
const UNSTAMPED_LEAVES_MAX: u64 = 10_000;

/// A time stamp, as the system collection stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredTimestamp {
    /// The text of the checkpoint.
    pub checkpoint_text: String,
    /// The name of the authority.
    pub authority: String,
    /// The token for the text.
    pub token: Vec<u8>,
}

impl StoredTimestamp {
    fn to_document(&self) -> Result<Document> {
        Document::from_value(&Object::from_iter([
            ("checkpoint", Value::String(self.checkpoint_text.clone())),
            ("authority", Value::String(self.authority.clone())),
            ("token", Value::Binary(self.token.clone())),
        ]))
    }

    fn from_leaf(leaf: &StoredLeaf) -> Result<Self> {
        let malformed_error = || {
            let detail = format!("leaf {} of the system collection is not a time stamp", leaf.seq);
            Error::new(Code::Corrupt, detail)
        };
        let object =
            Document::from_canonical(leaf.body().ok_or_else(malformed_error)?)?.try_to_object()?;
        let read_fields = || {
            Some(StoredTimestamp {
                checkpoint_text: object.get("checkpoint")?.as_str()?.to_owned(),
                authority: object.get("authority")?.as_str()?.to_owned(),
                token: object.get("token")?.as_bytes()?.to_vec(),
            })
        };
        read_fields().ok_or_else(malformed_error)
    }
}

fn record_key(id: CollectionId, size: u64) -> String {
    format!("{TIMESTAMP_KEY_PREFIX}{id}/{size:020}")
}

/// Keeps and finds the time stamps of the checkpoints of one group.
#[derive(Debug)]
pub struct TimestampStore<'a> {
    pub(super) handle: GroupHandle<'a>,
    pub(super) shard: &'a Arc<Shard>,
}

impl Database {
    /// The time stamps of checkpoints.
    pub fn timestamps(&self) -> TimestampStore<'_> {
        TimestampStore { handle: self.group_handle(), shard: &self.shard }
    }
}

impl TimestampStore<'_> {
    /// Keeps the time stamp `token_line` of the checkpoint `checkpoint_text` of the collection `name`, unless this checkpoint has one.
    /// The caller must have verified the token, because it can never be replaced. So clients cannot call this.
    pub fn store(
        &self,
        name: &str,
        checkpoint_text: &str,
        token_line: &NoteSignature,
    ) -> Result<()> {
        self.handle.check_writable()?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        let id = view.collection.id;
        let checkpoint = Checkpoint::parse_text(checkpoint_text)?;
        if !is_checkpoint_of_log(&view, &checkpoint)? {
            let detail =
                format!("{name:?} never had the stamped checkpoint of {} leaves", checkpoint.size);
            return Err(Error::invalid(detail));
        }
        if self.is_stored(id, &checkpoint)? {
            return Ok(());
        }
        let authority = token_line.name.clone();
        let token = token_line.signature.clone();
        let stamp =
            StoredTimestamp { checkpoint_text: checkpoint_text.to_owned(), authority, token };
        if Arc::ptr_eq(self.handle.group_zero_shard(), self.shard) {
            return self.commit_timestamp(id, &stamp);
        }
        let no_connection_error =
            || Error::new(Code::Unavailable, "there is no connection to group 0");
        self.handle.other_groups().ok_or_else(no_connection_error)?.log_timestamp_token(id, stamp)
    }

    /// Logs the time stamp of a collection of any group, unless its checkpoint has one. This must be the leader of
    /// group 0.
    pub(crate) fn commit_timestamp(&self, id: CollectionId, stamp: &StoredTimestamp) -> Result<()> {
        let checkpoint = Checkpoint::parse_text(&stamp.checkpoint_text)?;
        let admin_op = AdminOp::begin(self.shard)?;
        if self.is_stored(id, &checkpoint)? {
            Ok(())
        } else {
            admin_op.commit_system_record(&record_key(id, checkpoint.size), &stamp.to_document()?)
        }
    }

    /// Whether the last signed checkpoint of a collection has leaves without a time stamp. The records of time stamps
    /// do not count, because each would cause the next one.
    pub fn needs_timestamp(&self, name: &str) -> Result<bool> {
        let view = self.shard.snapshot().by_name(name)?.clone();
        let Some(signed_head) = view.last_signed_checkpoint else { return Ok(false) };
        let stamped_size = self.find_timestamp(&view, 0, true)?.map_or(0, |(size, _)| size);
        let unstamped_count = signed_head.size.saturating_sub(stamped_size);
        if view.collection.id != self.handle.group_zero_shard().env.system_collection_id
            || unstamped_count > UNSTAMPED_LEAVES_MAX
        {
            return Ok(unstamped_count > 0);
        }
        for leaf in view.leaves_from(stamped_size).take(unstamped_count as usize) {
            let leaf = leaf?;
            let is_stamp =
                leaf.key.is_some_and(|key| key.starts_with(TIMESTAMP_KEY_PREFIX.as_bytes()));
            if !is_stamp && leaf.kind != LeafKind::BlockHeader {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Adds the earliest time stamp that covers the record to the checkpoint of a proof.
    pub(super) fn attach_timestamp(&self, inclusion: LeafInclusion) -> Result<LeafInclusion> {
        let Some((size, stamp)) =
            self.find_timestamp(&inclusion.view, inclusion.leaf.seq + 1, false)?
        else {
            return Ok(inclusion);
        };
        let tree_head = inclusion.checkpoint.tree_head;
        let mut note = Note::parse(&inclusion.checkpoint.text)?;
        let StoredTimestamp { checkpoint_text: text, authority, token } = stamp;
        let line = if text == note.text() {
            timestamp_line(&authority, token)?
        } else {
            let path = consistency_proof(
                &inclusion.view,
                size.min(tree_head.size),
                size.max(tree_head.size),
            )?;
            // The time stamp is of another checkpoint, so it comes with the consistency proof between the two.
            EarlierStamp { authority, text, path, token }.to_line()?
        };
        note.add_or_replace_signature(line)?;
        Ok(LeafInclusion {
            checkpoint: Arc::new(SignedNote { tree_head, text: note.to_string() }),
            ..inclusion
        })
    }

    /// The smallest or, with `wants_largest`, the largest stamped checkpoint of a log with at least `size_min` leaves, and
    /// its size.
    fn find_timestamp(
        &self,
        view: &CollectionView,
        size_min: u64,
        wants_largest: bool,
    ) -> Result<Option<(u64, StoredTimestamp)>> {
        let id = view.collection.id;
        let end_size = view.collection.ledger.tiles().size() + 1;
        let range = KeyRange::between(
            TIMESTAMP_KEY_PREFIX,
            Some(record_key(id, size_min)),
            Some(record_key(id, end_size)),
            wants_largest,
        );
        let state = self.handle.group_zero_shard().snapshot();
        for leaf in state.collections[&state.system_collection_id].scan(&range) {
            let stamp = StoredTimestamp::from_leaf(&leaf?)?;
            let checkpoint = Checkpoint::parse_text(&stamp.checkpoint_text)?;
            if is_checkpoint_of_log(view, &checkpoint)? {
                return Ok(Some((checkpoint.size, stamp)));
            }
        }
        Ok(None)
    }

    fn is_stored(&self, id: CollectionId, checkpoint: &Checkpoint) -> Result<bool> {
        let state = self.handle.group_zero_shard().snapshot();
        let key = record_key(id, checkpoint.size);
        let Some(leaf) =
            state.collections[&state.system_collection_id].get(key.as_bytes(), None)?
        else {
            return Ok(false);
        };
        Ok(Checkpoint::parse_text(&StoredTimestamp::from_leaf(&leaf)?.checkpoint_text)?.root
            == checkpoint.root)
    }
}
