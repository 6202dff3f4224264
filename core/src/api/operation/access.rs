//! Tokens, roles and tenants of a server with authentication.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use super::{
    Context, Operation, OperationResponse, OperationScope, OperationSpec, Registration, on_database,
};
use crate::access::{self, AccessRequest, AuditEvent, AuditLog, AuditOutcome, Permission};
use crate::error::Result;

/// The operations of this file.
pub const OPERATIONS: &[Registration] = &[Registration::generic::<ManageAccess>()];

/// Manages tokens, roles and tenants.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ManageAccess {
    /// The operation, such as `{"revoke_token": {"name": "app"}}`.
    pub act: AccessRequest,
}

/// `docs/operate/security.md` and the HTTP routes below `/v1/access` describe the operations.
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

impl JsonSchema for access::AccessResponse {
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

impl OperationResponse for access::AccessResponse {}

impl Operation for ManageAccess {
    type Answer = access::AccessResponse;

    const FACTS: OperationSpec = on_database("manage_access", "Manages tokens, roles and tenants.")
        .needs(Permission::Grant)
        .writes()
        .urgent()
        .unlisted()
        .scope(OperationScope::Directory)
        .grpc("ManageAccess");

    fn facts(&self) -> OperationSpec {
        let name = self.act.words().0;
        let writes = self.act.is_change();
        OperationSpec { name, writes, can_repeat: !writes, ..Self::FACTS }
    }

    fn collection(&self) -> Option<&str> {
        None
    }

    fn object(&self) -> Option<&str> {
        self.act.words().1
    }

    fn run(&self, context: &Context<'_>) -> Result<access::AccessResponse> {
        let (operation, object) = self.act.words();
        let execute = || access::execute_request(context.database, &self.act, context.actor);
        if context.guard.is_none() && context.actor.is_none() && self.act.is_change() {
            // The caller has the files of the database, so no user was checked, and nothing has been recorded yet.
            let event =
                AuditEvent { object, ..AuditEvent::new(None, operation, AuditOutcome::Begun) };
            return AuditLog::new(context.database).run_audited(&event, execute);
        }
        execute()
    }
}
