//! Operations that are described in one place: name, arguments, response, permission, effect and idempotence.
//! Everything else follows from this description.
//!
//! ```text
//!   struct SetSchema { collection, schema }        spec: name, permission, effect, routes, a sentence
//!          │ Db::perform                                  │
//!          ▼                                              ├──▶ AuthorizedEngine: rights, audit log
//!   Engine::perform ──┬── embedded: SetSchema::run        ├──▶ remote: whether a call may be repeated
//!                     ├── authorized: checks, then runs   ├──▶ server: HTTP route, OpenAPI, gRPC `Perform`
//!                     └── remote: gRPC `Perform`          ├──▶ bindings: `Db::perform_named`
//!                                                         └──▶ api/catalogue.rs, docs/reference/interfaces.md
//! ```
//!
//! To add an operation, write its struct and its `impl Operation` into the file of its family, add it to the list
//! [`OPERATIONS`](schemas::OPERATIONS) there, and give [`Db`](crate::Db) or [`Collection`](crate::Collection) a method
//! that performs it. Then add a method to the public classes of Python, TypeScript, Kotlin and Swift. It passes the name
//! and the arguments to the native function `perform`, so the Rust code in `bindings/` does not change.
//!
//! Operations that are called very often, or that return streams, are typed methods of [`Engine`] instead. Here they
//! have only their specification (`records.rs`).

pub mod access;
pub mod aggregation;
pub mod answers;
pub mod archive;
pub mod collections;
pub mod database;
pub mod encryption;
pub mod erased;
pub mod erasure;
pub mod expiry;
pub mod followed_tables;
pub mod imports;
pub mod proofs;
pub mod records;
mod registry;
pub mod schemas;
mod spec;
pub mod subjects;
pub mod text;
pub mod witnesses;

use std::cell::RefCell;
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::access::AccessGuard;
use crate::api::engine::{Engine, Progress};
use crate::database::Database;
use crate::document::Document;
use crate::embedded::collection::CollectionRef;
use crate::error::{Code, Error, Result};
use crate::shard::entry::Actor;

pub use registry::{
    ALL_OPERATIONS, DynamicDispatch, GRPC_PERFORM_METHOD, OperationRegistration, find_operation,
};
pub use spec::{
    OperationScope, OperationSpec, OperationTarget, RouteSpec, collection_operation_spec,
    database_operation_spec, on_transaction,
};

/// An operation. Its fields are its arguments.
pub trait Operation: Serialize + DeserializeOwned + JsonSchema + Debug + 'static {
    /// The result.
    type Answer: OperationResponse;

    /// Its specification, from which the interfaces are generated.
    const FACTS: OperationSpec;

    /// The collection that it concerns. The caller needs the permission there, or in all collections if this is `None`.
    fn collection(&self) -> Option<&str>;

    /// The object in the collection, or in the database, that the audit log names.
    fn object(&self) -> Option<&str> {
        None
    }

    /// The legal hold of the collection that the audit log names.
    fn hold(&self) -> Option<&str> {
        None
    }

    /// The specification for this execution, which can depend on the arguments.
    fn facts(&self) -> OperationSpec {
        Self::FACTS
    }

    /// Fails if the limits of the caller's tenant do not allow it, or if its arguments need a further permission. The audit
    /// log has not recorded anything yet.
    fn check_limits(&self, _database: &Database, _guard: &AccessGuard) -> Result<()> {
        Ok(())
    }

    /// Executes it. The rights of the caller were checked. Errors must not contain documents that the caller may not
    /// read ([`OperationContext::may_see_documents`]).
    fn run(&self, context: &OperationContext<'_>) -> Result<Self::Answer>;
}

/// The result of an operation. Servers send it as JSON.
pub trait OperationResponse: Serialize + DeserializeOwned + JsonSchema + Send + 'static {
    /// Removes the keys and values of records that the caller may not read. `collection` is that of the operation.
    fn hide(&mut self, _guard: &AccessGuard, _collection: Option<&str>) {}
}

impl OperationResponse for () {}

/// Progress reporting and cancellation of a long operation.
#[derive(Clone)]
pub struct OperationControl<'a> {
    /// Receives the amount of work done, and the total.
    pub progress: Progress<'a>,
    /// The operation ends early when this becomes true.
    pub stop: Arc<AtomicBool>,
    /// Maximum number of threads; 0 means one per processor.
    pub threads: usize,
}

impl Default for OperationControl<'_> {
    fn default() -> Self {
        OperationControl { progress: &|_, _| {}, stop: Arc::default(), threads: 1 }
    }
}

/// The database on which an operation runs, and its caller.
#[derive(Clone, Copy)]
pub struct OperationContext<'a> {
    /// The database.
    pub database: &'a Arc<Database>,
    /// The user recorded in everything that the operation writes.
    pub actor: &'a Actor,
    /// The rights of the caller. `None` if the caller has the files of the database.
    pub guard: Option<&'a AccessGuard>,
    /// Progress reporting and cancellation.
    pub control: &'a OperationControl<'a>,
}

impl<'a> OperationContext<'a> {
    /// The collection `name`.
    pub(crate) fn collection(&self, name: &'a str) -> CollectionRef<'a> {
        CollectionRef { database: self.database, name, actor: self.actor }
    }

    /// Whether the caller may read the documents of the collection `name`.
    pub fn may_see_documents(&self, name: &str) -> bool {
        self.guard.is_none_or(|guard| guard.may_see_documents(name))
    }
}

/// One execution of an operation whose type the engine does not know.
pub trait OperationExecution {
    /// [`Operation::facts`]
    fn facts(&self) -> OperationSpec;
    /// The name by which a server finds the operation.
    fn path(&self) -> String;
    /// [`Operation::collection`]
    fn collection(&self) -> Option<&str>;
    /// [`Operation::object`]
    fn object(&self) -> Option<&str>;
    /// [`Operation::hold`]
    fn hold(&self) -> Option<&str>;
    /// [`Operation::check_limits`]
    fn check_limits(&self, database: &Database, guard: &AccessGuard) -> Result<()>;
    /// Progress reporting and cancellation.
    fn control(&self) -> &OperationControl<'_>;
    /// Executes the operation, and stores its response.
    fn run(
        &self,
        database: &Arc<Database>,
        actor: &Actor,
        guard: Option<&AccessGuard>,
    ) -> Result<()>;
    /// The arguments, for a server.
    fn arguments(&self) -> Result<Document>;
    /// Decodes and stores the response of a server.
    fn answered(&self, json: &str) -> Result<()>;
    /// Applies [`OperationResponse::hide`] to the stored response.
    fn hide(&self, guard: &AccessGuard);
}

/// An execution of `operation`.
struct TypedExecution<'a, O: Operation> {
    operation: &'a O,
    control: &'a OperationControl<'a>,
    response: RefCell<Option<O::Answer>>,
}

impl<O: Operation> OperationExecution for TypedExecution<'_, O> {
    fn facts(&self) -> OperationSpec {
        self.operation.facts()
    }

    fn path(&self) -> String {
        O::FACTS.path()
    }

    fn collection(&self) -> Option<&str> {
        self.operation.collection()
    }

    fn object(&self) -> Option<&str> {
        self.operation.object()
    }

    fn hold(&self) -> Option<&str> {
        self.operation.hold()
    }

    fn check_limits(&self, database: &Database, guard: &AccessGuard) -> Result<()> {
        self.operation.check_limits(database, guard)
    }

    fn control(&self) -> &OperationControl<'_> {
        self.control
    }

    fn run(
        &self,
        database: &Arc<Database>,
        actor: &Actor,
        guard: Option<&AccessGuard>,
    ) -> Result<()> {
        let context = OperationContext { database, actor, guard, control: self.control };
        self.response.replace(Some(self.operation.run(&context)?));
        guard.into_iter().for_each(|guard| self.hide(guard));
        Ok(())
    }

    fn hide(&self, guard: &AccessGuard) {
        if let Some(response) = &mut *self.response.borrow_mut() {
            response.hide(guard, self.operation.collection());
        }
    }

    fn arguments(&self) -> Result<Document> {
        Document::from_serialize(self.operation)
    }

    fn answered(&self, json: &str) -> Result<()> {
        let response: O::Answer = serde_json::from_str(json).map_err(|error| {
            let detail =
                format!("cannot read the response; the server may have another version: {error}");
            Error::new(Code::Unsupported, detail)
        })?;
        self.response.replace(Some(response));
        Ok(())
    }
}

/// Executes `operation` with `engine`.
pub fn perform<O: Operation>(
    engine: &dyn Engine,
    operation: &O,
    control: &OperationControl<'_>,
) -> Result<O::Answer> {
    let execution = TypedExecution { operation, control, response: RefCell::default() };
    engine.perform(&execution)?;
    let response = execution.response.into_inner();
    response.ok_or_else(|| Error::new(Code::Internal, "the operation has ended without a result"))
}

impl OperationControl<'_> {
    /// Whether the caller wants the operation to end.
    pub fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }
}
