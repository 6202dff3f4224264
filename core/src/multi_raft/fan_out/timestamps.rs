//! Time stamps of the collections of other groups. Group 0 keeps them (`database/proofs/timestamps.rs`).

use bytes::Bytes;

use crate::collection::CollectionId;
use crate::database::proofs::timestamps::StoredTimestamp;
use crate::error::Result;
use crate::multi_raft::rpc::calls::{CallContext, GroupCall, define_rpc_messages};

define_rpc_messages! {
    /// Logs the time stamp of a checkpoint, unless it has one.
    struct RecordTimestampCall as "RecordTimestamp" { id: CollectionId, checkpoint_text: String, authority: String, token: Bytes, }
}

impl GroupCall for RecordTimestampCall {
    type Reply = ();

    fn handle(&self, context: &CallContext<'_>) -> Result<()> {
        let RecordTimestampCall { id, checkpoint_text: text, authority, token } = self.clone();
        context.database().timestamps().commit_timestamp(
            id,
            &StoredTimestamp { checkpoint_text: text, authority, token: token.to_vec() },
        )
    }
}
