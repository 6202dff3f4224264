//! Orders the commit of a follower with erasures. A follower leaves out the changes of erased rows, but a row can be erased between this
//! decision and the commit. So after its writes, whose locks keep further erasures out, it reads a reserved key: the fence. This read
//! fails if an erasure that the follower has not seen concerns one of the writes. A server of an earlier version finds no such record.

use crate::error::{Code, Error, Result};
use crate::shard::state::CollectionView;
use crate::transaction::write_set::CollectionWrites;

/// The key of a row has `sha256:` only before a hash.
const PREFIX: &str = "sha256:erasures:";

/// The fence of a follower that has seen the erasures among the first `seen_size` leaves of a collection.
pub fn erasure_fence_key(seen_size: u64) -> String {
    format!("{PREFIX}{seen_size}")
}

/// Returns `erased` if `key` is a fence, and a later erasure may have erased a record that `part` revises.
pub(super) fn check(view: &CollectionView, part: &CollectionWrites, key: &str) -> Result<()> {
    let seen_size = key.strip_prefix(PREFIX).and_then(|it| it.parse::<u64>().ok());
    let Some(seen_size) = seen_size.filter(|_| view.descriptor.settings.is_followed()) else {
        return Ok(());
    };
    let erasures = view.collection.erasures_for_table();
    if erasures.leaves.last().is_none_or(|leaf| leaf.seq < seen_size) {
        return Ok(());
    }
    for staged in part.writes.iter().filter(|it| it.prev_write.is_none()) {
        let is_erased = match staged.prev_seq {
            Some(seq) => erasures.contains(seq),
            // An erased personal key looks like a new one.
            None => {
                view.collection.has_personal_keys
                    && staged.item.document.get("_change.op")? != Some("insert".into())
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
