//! Time stamps of checkpoints: keeping them, and adding the earliest one to a receipt.
//!
//! Each is a record `timestamp/<collection id>/<size>` of the system collection of group 0. So all nodes and backups
//! have it, it stays when its collection moves or is restored, and it needs no memory. The keys of a collection are
//! sorted by size.

use std::sync::Arc;

use crate::collection::CollectionId;
use crate::database::Database;
use crate::database::proofs::{Proven, consistency_of, has_had};
use crate::database::scope::Scope;
use crate::document::{Document, Object, Value};
use crate::error::{Code, Error, Result};
use crate::ledger::StoredLeaf;
use crate::proof::timestamp::{EarlierStamp, timestamp_line};
use crate::proof::{Checkpoint, LeafKind, Note, NoteSignature};
use crate::shard::Shard;
use crate::shard::commit::acts::Act;
use crate::shard::entry::signed::SignedNote;
use crate::shard::read::KeyRange;
use crate::shard::state::View;

const PREFIX: &str = "timestamp/";
/// The system collection gets a time stamp after this number of leaves, even if all of them are time stamps. This
/// limits the search for other leaves.
const UNSTAMPED_LEAVES_MAX: u64 = 10_000;

/// A time stamp, as the system collection stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptStamp {
    /// The text of the checkpoint.
    pub text: String,
    /// The name of the authority.
    pub authority: String,
    /// The token for the text.
    pub token: Vec<u8>,
}

impl KeptStamp {
    fn to_document(&self) -> Result<Document> {
        Document::from_value(&Object::from_iter([
            ("checkpoint", Value::String(self.text.clone())),
            ("authority", Value::String(self.authority.clone())),
            ("token", Value::Binary(self.token.clone())),
        ]))
    }

    fn of_leaf(leaf: &StoredLeaf) -> Result<Self> {
        let malformed = || {
            let detail = format!("leaf {} of the system collection is not a time stamp", leaf.seq);
            Error::new(Code::Corrupt, detail)
        };
        let object =
            Document::from_canonical(leaf.body().ok_or_else(malformed)?)?.try_to_object()?;
        let read = || {
            Some(KeptStamp {
                text: object.get("checkpoint")?.as_str()?.to_owned(),
                authority: object.get("authority")?.as_str()?.to_owned(),
                token: object.get("token")?.as_bytes()?.to_vec(),
            })
        };
        read().ok_or_else(malformed)
    }
}

fn key_of(id: CollectionId, size: u64) -> String {
    format!("{PREFIX}{id}/{size:020}")
}

/// Keeps and finds the time stamps of the checkpoints of one group.
#[derive(Debug)]
pub struct Timestamps<'a> {
    pub(super) scope: Scope<'a>,
    pub(super) shard: &'a Arc<Shard>,
}

impl Database {
    /// The time stamps of checkpoints.
    pub fn timestamps(&self) -> Timestamps<'_> {
        Timestamps { scope: self.scope(), shard: &self.shard }
    }
}

impl Timestamps<'_> {
    /// Keeps the time stamp `line` of the checkpoint `text` of the collection `name`, unless this checkpoint has one.
    /// The caller must have verified the token, because it can never be replaced. So clients cannot call this.
    pub fn keep(&self, name: &str, text: &str, line: &NoteSignature) -> Result<()> {
        self.scope.check_writable()?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        let id = view.collection.id;
        let checkpoint = Checkpoint::parse_text(text)?;
        if !has_had(&view, &checkpoint)? {
            let detail =
                format!("{name:?} never had the stamped checkpoint of {} leaves", checkpoint.size);
            return Err(Error::invalid(detail));
        }
        if self.is_kept(id, &checkpoint)? {
            return Ok(());
        }
        let authority = line.name.clone();
        let token = line.signature.clone();
        let stamp = KeptStamp { text: text.to_owned(), authority, token };
        if Arc::ptr_eq(self.scope.key_shard(), self.shard) {
            return self.record(id, &stamp);
        }
        let missing = || Error::new(Code::Unavailable, "there is no connection to group 0");
        self.scope.other_groups().ok_or_else(missing)?.record_timestamp(id, stamp)
    }

    /// Logs the time stamp of a collection of any group, unless its checkpoint has one. This must be the leader of
    /// group 0.
    pub(crate) fn record(&self, id: CollectionId, stamp: &KeptStamp) -> Result<()> {
        let checkpoint = Checkpoint::parse_text(&stamp.text)?;
        let act = Act::begin(self.shard)?;
        match self.is_kept(id, &checkpoint)? {
            true => Ok(()),
            false => act.record_system(&key_of(id, checkpoint.size), &stamp.to_document()?),
        }
    }

    /// Whether the last signed checkpoint of a collection has leaves without a time stamp. The records of time stamps
    /// do not count, because each would cause the next one.
    pub fn is_due(&self, name: &str) -> Result<bool> {
        let view = self.shard.snapshot().by_name(name)?.clone();
        let Some(signed) = view.signed else { return Ok(false) };
        let stamped = self.stamp_from(&view, 0, true)?.map_or(0, |(size, _)| size);
        let count = signed.size.saturating_sub(stamped);
        if view.collection.id != self.scope.key_shard().env.database_id
            || count > UNSTAMPED_LEAVES_MAX
        {
            return Ok(count > 0);
        }
        for leaf in view.leaves(stamped).take(count as usize) {
            let leaf = leaf?;
            let is_stamp = leaf.key.is_some_and(|key| key.starts_with(PREFIX.as_bytes()));
            if !is_stamp && leaf.kind != LeafKind::BlockHeader {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Adds the earliest time stamp that covers the record to the checkpoint of a proof.
    pub(super) fn add_to(&self, proven: Proven) -> Result<Proven> {
        let Some((size, stamp)) = self.stamp_from(&proven.view, proven.leaf.seq + 1, false)? else {
            return Ok(proven);
        };
        let signed = proven.note.signed;
        let mut note = Note::parse(&proven.note.text)?;
        let KeptStamp { text, authority, token } = stamp;
        let line = match text == note.text() {
            true => timestamp_line(&authority, token)?,
            false => {
                let path =
                    consistency_of(&proven.view, size.min(signed.size), size.max(signed.size))?;
                EarlierStamp { authority, text, path, token }.to_line()?
            }
        };
        note.put(line)?;
        Ok(Proven { note: Arc::new(SignedNote { signed, text: note.to_string() }), ..proven })
    }

    /// The smallest or, with `reverse`, the largest stamped checkpoint of a log with at least `size_min` leaves, and
    /// its size.
    fn stamp_from(
        &self,
        view: &View,
        size_min: u64,
        reverse: bool,
    ) -> Result<Option<(u64, KeptStamp)>> {
        let id = view.collection.id;
        let end = view.collection.ledger.tiles().size() + 1;
        let range =
            KeyRange::between(PREFIX, Some(key_of(id, size_min)), Some(key_of(id, end)), reverse);
        let state = self.scope.key_shard().snapshot();
        for leaf in state.collections[&state.system].scan(&range) {
            let stamp = KeptStamp::of_leaf(&leaf?)?;
            let checkpoint = Checkpoint::parse_text(&stamp.text)?;
            if has_had(view, &checkpoint)? {
                return Ok(Some((checkpoint.size, stamp)));
            }
        }
        Ok(None)
    }

    fn is_kept(&self, id: CollectionId, checkpoint: &Checkpoint) -> Result<bool> {
        let state = self.scope.key_shard().snapshot();
        let key = key_of(id, checkpoint.size);
        let Some(leaf) = state.collections[&state.system].get(key.as_bytes(), None)? else {
            return Ok(false);
        };
        Ok(Checkpoint::parse_text(&KeptStamp::of_leaf(&leaf)?.text)?.root == checkpoint.root)
    }
}
