//! What an engine must provide, so that `embedded/authorized/` can check the rights of a caller.

use crate::access::AccessGuard;
use crate::api::engine::Engine;
use crate::api::operation::OperationExecution;
use crate::error::Result;

/// An engine that a server offers to its users.
pub trait ServerEngine: Engine {
    /// Executes an operation with the rights of `guard`, which has checked them.
    fn execute(
        &self,
        execution: &dyn OperationExecution,
        guard: Option<&AccessGuard>,
    ) -> Result<()>;
}
