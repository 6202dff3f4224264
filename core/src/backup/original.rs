//! The collections of a consistent snapshot, as a backup has to contain them.

use crate::collection::{Descriptor, Status};
use crate::disk::fields::fields;
use crate::error::Result;
use crate::proof::Hash;
use crate::shard::Shard;
use crate::shard::entry::signed::Signed;
use crate::shard::incarnation::Cut;
use crate::shard::restart_point::Partial;

/// A collection as a backup has to contain it.
#[derive(Clone, Debug)]
pub struct Original {
    /// Its descriptor.
    pub descriptor: Descriptor,
    /// The number of its leaves.
    pub end_seq: u64,
    /// The hash of its last block.
    pub head: Hash,
    /// If it was dropped, its last signed checkpoint.
    pub last_note: Option<(Signed, String)>,
}

/// One consistent state of a database.
#[derive(Clone, Debug)]
pub struct Originals {
    /// Its time, in microseconds since the epoch.
    pub time_us: i64,
    /// The collections, each with the number of its group.
    pub collections: Vec<(u32, Original)>,
    /// What it lacks, if groups were left out.
    pub partial: Option<Partial>,
}

fields! {
    Original { descriptor, end_seq, head, last_note }
    Originals { time_us, collections, partial }
}

impl Original {
    /// Returns the collections in the snapshot of one group.
    pub(crate) fn all_of(shard: &Shard, cut: &Cut) -> Result<Vec<Original>> {
        let mut originals = Vec::new();
        for (id, &end_seq) in &cut.ends {
            let view = &cut.state.collections[id];
            // The system collections of other groups only describe their collections.
            if !view.descriptor.status.is_own() || (cut.state.is_part && *id == cut.state.system) {
                continue;
            }
            let head = view.collection.ledger.chained_head(end_seq)?;
            // The log of a dropped collection does not grow, so its last checkpoint stays valid.
            let note = match view.descriptor.status {
                Status::Live => None,
                _ => shard.signing.note_of(shard, view)?,
            };
            let last_note = note.map(|note| (note.signed, note.text.clone()));
            let descriptor = Descriptor::clone(&view.descriptor);
            originals.push(Original { descriptor, end_seq, head, last_note });
        }
        Ok(originals)
    }

    /// Whether its documents were deleted.
    pub(crate) fn is_purged(&self) -> bool {
        self.descriptor.status == Status::Purged
    }
}

impl Originals {
    /// The descriptors of the collections in other groups than 0.
    pub(crate) fn described(&self) -> Vec<Descriptor> {
        let further = self.collections.iter().filter(|(group, _)| *group != 0);
        further.map(|(_, original)| original.descriptor.clone()).collect()
    }
}
