//! Compares the ledgers of nodes. All nodes apply the same entries and end their blocks at the same records. The
//! header of a block contains the hash of everything before it, so equal headers mean equal ledgers.

use blockdb_proto::cluster::LedgerEnd;
use bytes::Bytes;

use crate::collection::CollectionId;
use crate::database::Database;
use crate::error::{Error, Result};

/// Returns the ends of all ledgers of this node.
pub fn ledger_ends(database: &Database) -> Vec<LedgerEnd> {
    let state = database.shard.snapshot();
    let to_ledger_end = |(id, view): (&CollectionId, &crate::shard::state::CollectionView)| {
        let position = view.collection.ledger.position();
        let head = Bytes::copy_from_slice(&position.head_hash);
        LedgerEnd { collection: id.0.to_vec().into(), end: position.end_seq, head }
    };
    state.collections.iter().map(to_ledger_end).filter(|ledger_end| ledger_end.end > 0).collect()
}

/// Returns the collections whose ledgers differ from those of another node, which end at `ends`. Skips ledgers that
/// are shorter on this node; the next comparison covers them.
pub fn diverged_collections(database: &Database, ends: &[LedgerEnd]) -> Result<Vec<Bytes>> {
    let state = database.shard.snapshot();
    let mut diverged = Vec::new();
    for LedgerEnd { collection, end, head } in ends {
        let id = <[u8; 16]>::try_from(&collection[..])
            .map_err(|_| Error::invalid("a collection id must have 16 bytes"))?;
        let Some(view) = state.collections.get(&CollectionId(id)) else { continue };
        let ledger = &view.collection.ledger;
        if *end == 0 || ledger.position().end_seq < *end {
            continue;
        }
        let block = ledger.block_header_containing(end - 1)?;
        let is_same = block.is_some_and(|(header, hash)| {
            header.first_seq + header.count == end - 1 && hash[..] == head[..]
        });
        if !is_same {
            diverged.push(collection.clone());
        }
    }
    Ok(diverged)
}
