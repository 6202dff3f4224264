//! Gives the operator of a node a new administrator's token, after the last one was lost. A node cannot write a token
//! into its own folder, as a single database does, so it asks the leader. Its folder proves that it may: the id of the
//! cluster is a secret.

use std::path::PathBuf;
use std::sync::Arc;

use crate::access::administrator;
use crate::error::Result;
use crate::sharding::rpc::calls::{CallContext, GroupCall, messages};
use crate::sharding::rpc::router::GroupRouter;

messages! {
    /// Creates an administrator, and returns its token.
    struct CreateAdministrator {}
}

impl GroupCall for CreateAdministrator {
    type Reply = String;

    fn handle(&self, context: &CallContext<'_>) -> Result<String> {
        administrator::create(context.database())
    }
}

impl GroupRouter {
    /// Creates a further administrator, and writes its token into the folder of this node. Returns the path of the
    /// file.
    pub fn create_administrator(self: &Arc<Self>) -> Result<PathBuf> {
        administrator::write_token_file(&self.root, &self.call(0, &CreateAdministrator {})?)
    }
}
