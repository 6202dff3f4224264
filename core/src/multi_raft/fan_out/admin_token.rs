//! Gives the operator of a node a new administrator's token, after the last one was lost. A node cannot write a token
//! into its own folder, as a single database does, so it asks the leader. Its folder proves that it may: the id of the
//! cluster is a secret.

use std::path::PathBuf;
use std::sync::Arc;

use crate::access::admin_bootstrap;
use crate::error::Result;
use crate::multi_raft::rpc::calls::{CallContext, GroupCall, define_rpc_messages};
use crate::multi_raft::rpc::router::GroupRouter;

define_rpc_messages! {
    /// Creates an administrator, and returns its token.
    struct CreateAdministratorCall as "CreateAdministrator" {}
}

impl GroupCall for CreateAdministratorCall {
    type Reply = String;

    fn handle(&self, context: &CallContext<'_>) -> Result<String> {
        admin_bootstrap::create_administrator(context.database())
    }
}

impl GroupRouter {
    /// Creates a further administrator, and writes its token into the folder of this node. Returns the path of the
    /// file.
    pub fn create_administrator(self: &Arc<Self>) -> Result<PathBuf> {
        admin_bootstrap::write_token_file(
            &self.group_zero_database,
            &self.call(0, &CreateAdministratorCall {})?,
        )
    }
}
