//! Time stamps of the collections of other groups. Group 0 keeps them (`database/proofs/timestamps.rs`).

use bytes::Bytes;

use crate::collection::CollectionId;
use crate::database::proofs::timestamps::KeptStamp;
use crate::error::Result;
use crate::sharding::messages::calls::{Call, CallContext, messages};

messages! {
    /// Logs the time stamp of a checkpoint, unless it has one.
    struct RecordTimestamp { id: CollectionId, text: String, authority: String, token: Bytes, }
}

impl Call for RecordTimestamp {
    type Reply = ();

    fn answer(&self, at: &CallContext<'_>) -> Result<()> {
        let RecordTimestamp { id, text, authority, token } = self.clone();
        at.database().timestamps().record(id, &KeptStamp { text, authority, token: token.to_vec() })
    }
}
