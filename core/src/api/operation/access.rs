//! Tokens, roles and tenants of a server with authentication.

use std::borrow::Cow;
use std::sync::Arc;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use super::{
    Operation, OperationContext, OperationRegistration, OperationResponse, OperationScope,
    OperationSpec, database_operation_spec,
};
use crate::access::{
    self, AccessRegistry, AccessRequest, AuditEvent, AuditLog, AuditOutcome, Permission,
};
use crate::error::Result;

/// The operations of this file.
pub const OPERATIONS: &[OperationRegistration] =
    &[OperationRegistration::dispatched_by_name::<ManageAccess>()];

/// Manages tokens, roles and tenants.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ManageAccess {
    /// The operation, such as `{"revoke_token": {"name": "app"}}`.
    pub act: AccessRequest,
}

/// `docs/reference/access-rules.md` and the HTTP routes below `/v1/access` describe the operations.
impl JsonSchema for AccessRequest {
    fn schema_name() -> Cow<'static, str> {
        "AccessRequest".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "object" })
    }
}

impl JsonSchema for access::AccessResult {
    fn schema_name() -> Cow<'static, str> {
        "ManagedAccess".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "object" })
    }
}

impl OperationResponse for access::AccessResult {}

impl Operation for ManageAccess {
    type Answer = access::AccessResult;

    // Group 0 stores the names of collections, and the tokens, roles and tenants, for all groups.
    const FACTS: OperationSpec =
        database_operation_spec("manage_access", "Manages tokens, roles and tenants.")
            .needs(Permission::Grant)
            .writes()
            .bypasses_admission_queue()
            .hidden_from_api_docs()
            .scope(OperationScope::Directory)
            .grpc("ManageAccess");

    fn facts(&self) -> OperationSpec {
        let name = self.act.audit_operation_and_object().0;
        let writes = self.act.is_change();
        OperationSpec { name, writes, can_repeat: !writes, ..Self::FACTS }
    }

    fn collection(&self) -> Option<&str> {
        None
    }

    fn object(&self) -> Option<&str> {
        self.act.audit_operation_and_object().1
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<access::AccessResult> {
        let (operation, object) = self.act.audit_operation_and_object();
        let registry = match context.guard {
            Some(guard) => guard.registry.clone(),
            None => Arc::new(AccessRegistry::new(context.database)),
        };
        let execute = || {
            let mut result =
                access::execute_request(context.database, &registry, &self.act, context.actor)?;
            // A change of a role or a tenant can take rights away too.
            if self.act.is_change() && !matches!(self.act, AccessRequest::CreateToken(_)) {
                let pending =
                    context.database.backups().wait_for_delivery().and_then(|it| it.pending);
                if let access::AccessResult::Tokens(tokens) = &mut result {
                    let revoked =
                        tokens.iter_mut().filter(|token| Some(token.name.as_str()) == object);
                    revoked.for_each(|token| token.backup_pending.clone_from(&pending));
                }
            }
            Ok(result)
        };
        if context.guard.is_none() && context.actor.is_none() && self.act.is_change() {
            // The caller has the files of the database, so no user was checked, and nothing has been recorded yet.
            let event =
                AuditEvent { object, ..AuditEvent::new(None, operation, AuditOutcome::Begun) };
            return AuditLog::new(context.database).run_audited(&event, execute);
        }
        execute()
    }
}
