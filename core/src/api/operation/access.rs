//! Tokens, roles and tenants of a server with authentication.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use super::{Answer, Context, Facts, Offer, Operation, Scope, on_database};
use crate::access::{self, AccessRequest, AuditLog, Event, Outcome, Permission};
use crate::error::Result;

/// The operations of this file.
pub const OPERATIONS: &[Offer] = &[Offer::generic::<ManageAccess>()];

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

impl JsonSchema for access::Answer {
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

impl Answer for access::Answer {}

impl Operation for ManageAccess {
    type Answer = access::Answer;

    const FACTS: Facts = on_database("manage_access", "Manages tokens, roles and tenants.")
        .needs(Permission::Grant)
        .writes()
        .urgent()
        .unlisted()
        .scope(Scope::Directory)
        .grpc("ManageAccess");

    fn facts(&self) -> Facts {
        let name = self.act.words().0;
        let writes = self.act.is_change();
        Facts { name, writes, can_repeat: !writes, ..Self::FACTS }
    }

    fn collection(&self) -> Option<&str> {
        None
    }

    fn object(&self) -> Option<&str> {
        self.act.words().1
    }

    fn run(&self, on: &Context<'_>) -> Result<access::Answer> {
        let (operation, object) = self.act.words();
        let act = || access::carry_out(on.database, &self.act, on.actor);
        if on.guard.is_none() && on.actor.is_none() && self.act.is_change() {
            // The caller has the files of the database, so no user was checked, and nothing has been recorded yet.
            let event = Event { object, ..Event::new(None, operation, Outcome::Begun) };
            return AuditLog::new(on.database).recorded(&event, act);
        }
        act()
    }
}
