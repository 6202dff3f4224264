//! The specification of an operation: everything that the interfaces need to offer it.

use crate::access::{AccessRequirement, Permission};
use crate::error::Code;

/// The kind of object that an operation is called on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationTarget {
    /// The database.
    Database,
    /// A collection.
    Collection,
    /// An open transaction.
    Transaction,
}

impl OperationTarget {
    /// The name in [`OperationSpec::path`].
    pub const fn as_str(self) -> &'static str {
        match self {
            OperationTarget::Database => "database",
            OperationTarget::Collection => "collection",
            OperationTarget::Transaction => "transaction",
        }
    }
}

/// The data that an operation concerns. In a cluster with several groups, this decides which node executes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationScope {
    /// The collection or the transaction that the request names.
    Named,
    /// The collections of all groups, unless the request names one collection.
    AllGroups,
    /// The names of collections, or tokens, roles and tenants. Group 0 stores them, and other groups take part in changes.
    Directory,
    /// Data that needs no group other than group 0.
    RootGroup,
}

/// The specification of an operation, with its name in each interface. A name is `None` if the interface offers the
/// operation in another form.
#[derive(Clone, Copy, Debug)]
pub struct OperationSpec {
    /// The object it is called on.
    pub on: OperationTarget,
    /// Its name in Rust and Python, and in the audit log. Node, Kotlin and Swift write it in their own spelling.
    pub name: &'static str,
    /// What it does, in one sentence.
    pub about: &'static str,
    /// What a caller needs to use it on a server with authentication.
    pub needs: AccessRequirement,
    /// Whether it can change something.
    pub writes: bool,
    /// Whether it is idempotent, so that a client may send it again after it got no response.
    pub can_repeat: bool,
    /// Whether it can take long and reports its progress.
    pub reports_progress: bool,
    /// Whether it is an operation of its own for users, with a name in each interface.
    pub is_listed: bool,
    /// Whether a server executes it even if many calls of other clients are waiting. Only for short operations.
    pub is_urgent: bool,
    /// Whether it concerns the files or the machine of one node of a cluster. The node that receives the request then executes
    /// it, and not the leader.
    pub is_of_node: bool,
    /// Whether it returns new records as they are committed, and has no end.
    pub is_feed: bool,
    /// The data that it concerns.
    pub scope: OperationScope,
    /// The method of the gRPC service `blockdb.v1.BlockDB`.
    pub grpc: Option<&'static str>,
    /// Method and route of the HTTP interface, without the leading `/v1`.
    pub http: Option<&'static str>,
    /// The command of the command line.
    pub command: Option<&'static str>,
    /// How its HTTP route differs from the common form.
    pub route: RouteSpec,
}

/// How an HTTP route differs from the common form. Parameters of the path are arguments of the operation. The other
/// arguments are in the query for `GET` and `DELETE`, and otherwise in the body, which is a JSON object.
#[derive(Clone, Copy, Debug)]
pub struct RouteSpec {
    /// The `operationId` of the route. The default is the operation's name.
    pub id: Option<&'static str>,
    /// The argument that is the whole body.
    pub body: Option<&'static str>,
    /// The path of the resource that it creates, without the leading `/v1`.
    pub creates: Option<&'static str>,
    /// The error codes that only this operation and a few others return.
    pub errors: &'static [Code],
}

/// An operation on the database that any authenticated user may call, and that only reads.
pub const fn database_operation_spec(name: &'static str, summary: &'static str) -> OperationSpec {
    OperationSpec::new(OperationTarget::Database, name, summary).scope(OperationScope::AllGroups)
}

/// An operation on a collection that only reads. By default any user who may use the collection may call it.
pub const fn collection_operation_spec(name: &'static str, summary: &'static str) -> OperationSpec {
    OperationSpec {
        needs: AccessRequirement::AnyPermission,
        ..OperationSpec::new(OperationTarget::Collection, name, summary)
    }
}

/// An operation within a transaction.
pub const fn on_transaction(name: &'static str, summary: &'static str) -> OperationSpec {
    OperationSpec {
        can_repeat: false,
        ..OperationSpec::new(OperationTarget::Transaction, name, summary)
    }
}

impl OperationSpec {
    const fn new(
        target: OperationTarget,
        name: &'static str,
        summary: &'static str,
    ) -> OperationSpec {
        let route = RouteSpec { id: None, body: None, creates: None, errors: &[] };
        OperationSpec {
            on: target,
            name,
            about: summary,
            needs: AccessRequirement::Authenticated,
            writes: false,
            can_repeat: true,
            reports_progress: false,
            is_listed: true,
            is_urgent: false,
            is_of_node: false,
            is_feed: false,
            scope: OperationScope::Named,
            grpc: None,
            http: None,
            command: None,
            route,
        }
    }

    /// The caller needs this permission.
    pub const fn needs(self, permission: Permission) -> OperationSpec {
        OperationSpec { needs: AccessRequirement::Single(permission), ..self }
    }

    /// The caller needs one of these permissions.
    pub const fn needs_either(self, first: Permission, second: Permission) -> OperationSpec {
        OperationSpec { needs: AccessRequirement::Either(first, second), ..self }
    }

    /// The caller needs this permission in at least one collection. The operation must use only such collections.
    pub const fn needs_in_any_collection(self, permission: Permission) -> OperationSpec {
        OperationSpec { needs: AccessRequirement::InAnyCollection(permission), ..self }
    }

    /// It changes something. If a client gets no response, it does not send the operation again.
    pub const fn writes(self) -> OperationSpec {
        OperationSpec { writes: true, can_repeat: false, ..self }
    }

    /// It is an idempotent write: a second execution has no effect, and returns the same result.
    pub const fn writes_idempotently(self) -> OperationSpec {
        OperationSpec { writes: true, can_repeat: true, ..self }
    }

    /// It can take long and reports its progress.
    pub const fn reports_progress(self) -> OperationSpec {
        OperationSpec { reports_progress: true, ..self }
    }

    /// It is a part of other operations, so the documentation does not list it.
    pub const fn hidden_from_api_docs(self) -> OperationSpec {
        OperationSpec { is_listed: false, ..self }
    }

    /// A server executes it even if many calls of other clients are waiting.
    pub const fn bypasses_admission_queue(self) -> OperationSpec {
        OperationSpec { is_urgent: true, ..self }
    }

    /// In a cluster, the node that receives the request executes it.
    pub const fn node_local(self) -> OperationSpec {
        OperationSpec { is_of_node: true, scope: OperationScope::RootGroup, ..self }
    }

    /// It returns new records as they are committed, and has no end.
    pub const fn endless_feed(self) -> OperationSpec {
        OperationSpec { is_feed: true, ..self }
    }

    /// The data that it concerns. The default is [`OperationScope::AllGroups`] for the database, and otherwise
    /// [`OperationScope::Named`].
    pub const fn scope(self, scope: OperationScope) -> OperationSpec {
        OperationSpec { scope, ..self }
    }

    /// The method of the gRPC service.
    pub const fn grpc(self, method: &'static str) -> OperationSpec {
        OperationSpec { grpc: Some(method), ..self }
    }

    /// Method and route of the HTTP interface, without the leading `/v1`.
    pub const fn http(self, route: &'static str) -> OperationSpec {
        OperationSpec { http: Some(route), ..self }
    }

    /// The command of the command line.
    pub const fn cli_command(self, name: &'static str) -> OperationSpec {
        OperationSpec { command: Some(name), ..self }
    }

    /// The `operationId` of its HTTP route.
    pub const fn openapi_operation_id(self, id: &'static str) -> OperationSpec {
        OperationSpec { route: RouteSpec { id: Some(id), ..self.route }, ..self }
    }

    /// The body of its HTTP request is the argument `name`.
    pub const fn http_body_argument(self, name: &'static str) -> OperationSpec {
        OperationSpec { route: RouteSpec { body: Some(name), ..self.route }, ..self }
    }

    /// It creates the resource with this path, without the leading `/v1`.
    pub const fn http_created_path(self, path: &'static str) -> OperationSpec {
        OperationSpec { route: RouteSpec { creates: Some(path), ..self.route }, ..self }
    }

    /// It can fail with these codes. Codes that all operations have in common are left out.
    pub const fn error_codes(self, errors: &'static [Code]) -> OperationSpec {
        OperationSpec { route: RouteSpec { errors, ..self.route }, ..self }
    }

    /// Its name together with that of the object, such as `collection.set_schema`. No two operations have the same.
    pub fn path(&self) -> String {
        format!("{}.{}", self.on.as_str(), self.name)
    }

    /// Whether the audit log records each execution, and not only those that were refused.
    pub fn is_audited(&self) -> bool {
        let is_administrative = match self.needs {
            AccessRequirement::Single(permission)
            | AccessRequirement::InAnyCollection(permission) => permission.is_administrative(),
            AccessRequirement::Either(first, second) => {
                first.is_administrative() || second.is_administrative()
            }
            AccessRequirement::Authenticated | AccessRequirement::AnyPermission => false,
        };
        self.writes && is_administrative
    }
}
