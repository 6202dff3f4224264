//! Time stamps of the collections of other groups. Group 0 keeps them (`database/proofs/timestamps.rs`).

use bytes::Bytes;

use crate::collection::CollectionId;
use crate::database::proofs::timestamps::StoredTimestamp;
use crate::error::Result;
use crate::sharding::rpc::calls::{CallContext, GroupCall, messages};

messages! {
    /// Logs the time stamp of a checkpoint, unless it has one.
    struct RecordTimestamp { id: CollectionId, text: String, authority: String, token: Bytes, }
}

impl GroupCall for RecordTimestamp {
    type Reply = ();

    fn handle(&self, context: &CallContext<'_>) -> Result<()> {
        let RecordTimestamp { id, text, authority, token } = self.clone();
        context
            .database()
            .timestamps()
            .record(id, &StoredTimestamp { text, authority, token: token.to_vec() })
    }
}
