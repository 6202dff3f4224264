//! The calls of named writes (`named_writes`). Group 0 has all names, so a named write to another group is a transaction over
//! two groups.

use std::sync::Arc;
use std::time::Duration;

use super::branch_calls::BranchScope;
use crate::api::engine::TransactionSession;
use crate::api::request::RequestName;
use crate::api::transaction::CommitInfo;
use crate::disk::fields::impl_binary_field;
use crate::embedded::transaction;
use crate::error::Result;
use crate::multi_raft::rpc::calls::{
    CallContext, GroupCall, LONG_CALL_TIMEOUT, define_rpc_messages,
};
use crate::named_writes::written::{FoundPart, StagedPart, WrittenPart};
use crate::named_writes::{NAMES_COLLECTION, Names};
use crate::shard::prepared::TxnId;
use crate::transaction::TransactionOptions;

impl_binary_field! {
    RequestName { hash, updated_hash, tenant, content, is_function, is_only_repetition }
    WrittenPart { collection, id, from, count }
    StagedPart { part, salts_hash }
    FoundPart { is_dropped, erased_count, time_us, records, salts_hash }
}

define_rpc_messages! {
    /// Describes the writes of a branch.
    struct ListStagedPartsCall { txn: TxnId, }
    /// Lets the branch in group 0 lock a name and write its record.
    struct ClaimNameCall { scope: BranchScope, name: RequestName, parts: Vec<StagedPart>, }
    /// Lets group 0 look up the commit that a request repeats.
    struct FindNameCall { name: RequestName, slot: [u8; 16], actor: Option<String>, }
    /// Reads the records of a committed transaction in one collection.
    struct ReadWrittenPartCall { part: WrittenPart, transaction: String, }
}

impl GroupCall for ListStagedPartsCall {
    type Reply = Vec<StagedPart>;

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        context.replica.open_txn_branches.get(self.txn)?.session.staged_parts()
    }
}

impl GroupCall for ClaimNameCall {
    type Reply = ();
    const TIMEOUT: Duration = LONG_CALL_TIMEOUT;

    fn is_idempotent(&self) -> bool {
        false
    }

    fn handle(&self, context: &CallContext<'_>) -> Result<()> {
        self.scope.run(context, |branch, _| branch.claim_name(&self.name, self.parts.clone()))
    }
}

impl GroupCall for FindNameCall {
    type Reply = Option<CommitInfo>;

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        let database = context.database();
        let actor = self.actor.as_deref();
        // The lock of a transaction waits for a commit that has claimed the name.
        context.linearizable_read(|| {
            let options = TransactionOptions::default();
            let session: Box<dyn TransactionSession> =
                transaction::begin(database, options, &actor.map(Arc::from), None)?;
            Names { database, actor }
                .find(&self.name, self.slot, &|key| session.get(NAMES_COLLECTION, key, false))
        })
    }
}

impl GroupCall for ReadWrittenPartCall {
    type Reply = FoundPart;

    fn handle(&self, context: &CallContext<'_>) -> Result<FoundPart> {
        context.linearizable_read(|| self.part.read_locally(context.database(), &self.transaction))
    }
}
