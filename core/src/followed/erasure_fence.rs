//! Orders the commit of a follower with erasures. A follower leaves out the changes of erased
//! rows, but a row can be erased between this decision and the commit. So after its writes, whose locks keep
//! further erasures out, it reads a reserved key: the fence. This read fails if an erasure that the follower
//! has not seen concerns one of the writes.

use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::shard::state::CollectionView;

/// The key of a row has `sha256:` only before a hash.
const FENCE_KEY_PREFIX: &str = "sha256:erasures:";

/// The fence of a follower that has seen the erasures among the first `seen_leaf_count` leaves of a collection.
pub fn erasure_fence_key(seen_leaf_count: u64) -> String {
    format!("{FENCE_KEY_PREFIX}{seen_leaf_count}")
}

/// The first write of a key in a transaction.
pub(crate) struct FirstWrite<'a> {
    /// The stored revision that it follows.
    pub prev_seq: Option<u64>,
    pub document: &'a Document,
}

/// Fails with `erased` if `key` is a fence, and a later erasure may have erased a record that the
/// transaction revises in this collection.
pub(crate) fn check_erasure_fence<'a>(
    view: &CollectionView,
    first_writes: impl Iterator<Item = FirstWrite<'a>>,
    key: &str,
) -> Result<()> {
    let seen_leaf_count = key.strip_prefix(FENCE_KEY_PREFIX).and_then(|it| it.parse::<u64>().ok());
    let Some(seen_leaf_count) = seen_leaf_count.filter(|_| view.descriptor.settings.is_followed())
    else {
        return Ok(());
    };
    let erasures = view.collection.erasures_including_pending();
    if erasures.leaves.last().is_none_or(|leaf| leaf.seq < seen_leaf_count) {
        return Ok(());
    }
    for write in first_writes {
        let is_erased = match write.prev_seq {
            Some(seq) => erasures.contains(seq),
            // An erased personal key looks like a new one.
            None => {
                view.collection.has_personal_keys
                    && write.document.get("_change.op")? != Some("insert".into())
            }
        };
        if is_erased {
            let name = &view.descriptor.name;
            let detail = format!("a row of {name} was erased while its change was being stored");
            return Err(Error::new(Code::Erased, detail));
        }
    }
    Ok(())
}
