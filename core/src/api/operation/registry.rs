//! The list of all operations, and how servers and language bindings execute one by its name.

use schemars::{Schema, SchemaGenerator};

use super::{
    Operation, OperationControl, OperationSpec, access, aggregation, collections, database,
    encryption, perform, proofs, records, schemas, witnesses,
};
use crate::api::calls::current_cancellation_flag;
use crate::api::db::Db;
use crate::api::engine::Engine;
use crate::document::{Document, Value};
use crate::error::{Code, Error, Result};

/// An entry in the registry of operations.
#[derive(Clone, Copy, Debug)]
pub struct OperationRegistration {
    /// Its specification.
    pub facts: OperationSpec,
    /// How to execute it by its name. `None` if it is a typed method of [`Engine`].
    pub generic: Option<DynamicDispatch>,
}

/// The functions of an operation that can be executed by its name.
#[derive(Clone, Copy, Debug)]
pub struct DynamicDispatch {
    /// Executes the operation with its arguments as a document. Returns the response as JSON.
    pub perform: fn(&dyn Engine, &Document, &OperationControl<'_>) -> Result<String>,
    /// The JSON Schema of the object with its arguments.
    pub arguments: fn(&mut SchemaGenerator) -> Schema,
    /// The JSON Schema of its response.
    pub answer: fn(&mut SchemaGenerator) -> Schema,
}

impl OperationRegistration {
    /// Executes the operation for a client that has sent its arguments. Returns the response as JSON.
    pub fn perform(
        &self,
        db: &Db,
        arguments: &Document,
        control: &OperationControl<'_>,
    ) -> Result<String> {
        match &self.generic {
            Some(dispatch) => (dispatch.perform)(&*db.engine, arguments, control),
            None => Err(unknown_operation_error(&self.facts.path())),
        }
    }

    /// An operation that is a typed method of [`Engine`].
    pub const fn implemented_by_engine(spec: OperationSpec) -> OperationRegistration {
        OperationRegistration { facts: spec, generic: None }
    }

    /// [`OperationRegistration::implemented_by_engine`] for a list of operations.
    pub const fn engine_methods<const COUNT: usize>(
        specs: [OperationSpec; COUNT],
    ) -> [OperationRegistration; COUNT] {
        let mut registrations = [OperationRegistration::implemented_by_engine(specs[0]); COUNT];
        let mut index = 0;
        while index < COUNT {
            registrations[index] = OperationRegistration::implemented_by_engine(specs[index]);
            index += 1;
        }
        registrations
    }

    /// An operation that is executed by its name.
    pub const fn dispatched_by_name<O: Operation>() -> OperationRegistration {
        let dispatch = DynamicDispatch {
            perform: perform_with_document_arguments::<O>,
            arguments: O::json_schema,
            answer: SchemaGenerator::subschema_for::<O::Answer>,
        };
        // An operation without a gRPC method of its own is executed with the one for all of them.
        let spec = match (O::FACTS.grpc, O::FACTS.is_of_node) {
            (Some(_), _) => O::FACTS,
            (None, false) => O::FACTS.grpc(GRPC_PERFORM_METHOD),
            (None, true) => O::FACTS.grpc(GRPC_PERFORM_ON_NODE_METHOD),
        };
        OperationRegistration { facts: spec, generic: Some(dispatch) }
    }
}

impl Db {
    /// Executes the operation `path`, such as `collection.due`, for a language binding. Returns the response as JSON.
    /// A long operation ends early if the call of this thread is cancelled.
    ///
    /// ```
    /// use blockdb::{Db, doc};
    /// let db = Db::open(":memory:")?;
    /// db.perform_named("database.create_collection", &doc! { "name": "events" })?;
    /// let answer = db.perform_named("collection.holds", &doc! { "collection": "events" })?;
    /// assert_eq!(answer, r#"{"holds":[]}"#);
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    #[doc(hidden)]
    pub fn perform_named(&self, path: &str, arguments: &Document) -> Result<String> {
        let registration = find_operation(path)?;
        let control =
            OperationControl { stop: current_cancellation_flag(), ..OperationControl::default() };
        if registration.facts.name == collections::CreateCollection::FACTS.name {
            return to_json(&self.perform_declaration(arguments.deserialize()?)?);
        }
        let response = registration.perform(self, arguments, &control)?;
        // As in `Db::drop_collection`.
        if registration.facts.name == collections::DropCollection::FACTS.name
            && let Some(Value::String(name)) = arguments.get("collection")?
        {
            self.trust.record_dropped_collection(&name);
        }
        Ok(response)
    }
}

/// The gRPC method that executes an operation by its name.
pub const GRPC_PERFORM_METHOD: &str = "Perform";
/// The same for operations with [`OperationSpec::is_of_node`]. A node of a cluster recognises its own requests by
/// their path.
pub const GRPC_PERFORM_ON_NODE_METHOD: &str = "PerformOnNode";

fn perform_with_document_arguments<O: Operation>(
    engine: &dyn Engine,
    arguments: &Document,
    control: &OperationControl<'_>,
) -> Result<String> {
    let operation: O = arguments.deserialize()?;
    to_json(&perform(engine, &operation, control)?)
}

fn to_json(response: &impl serde::Serialize) -> Result<String> {
    serde_json::to_string(response).map_err(|error| Error::new(Code::Internal, error.to_string()))
}

const OPERATION_LISTS: &[&[OperationRegistration]] = &[
    collections::OPERATIONS,
    super::erased::OPERATIONS,
    super::followed_tables::OPERATIONS,
    super::imports::OPERATIONS,
    super::erasure::OPERATIONS,
    super::expiry::OPERATIONS,
    super::archive::OPERATIONS,
    records::OPERATIONS,
    aggregation::OPERATIONS,
    proofs::OPERATIONS,
    super::answers::OPERATIONS,
    witnesses::OPERATIONS,
    schemas::OPERATIONS,
    database::OPERATIONS,
    encryption::OPERATIONS,
    access::OPERATIONS,
];

const OPERATION_COUNT: usize = {
    let mut count = 0;
    let mut list_index = 0;
    while list_index < OPERATION_LISTS.len() {
        count += OPERATION_LISTS[list_index].len();
        list_index += 1;
    }
    count
};

/// All operations.
pub const ALL_OPERATIONS: &[OperationRegistration] = &{
    let mut all = [OPERATION_LISTS[0][0]; OPERATION_COUNT];
    let mut count = 0;
    let mut list_index = 0;
    while list_index < OPERATION_LISTS.len() {
        let mut index = 0;
        while index < OPERATION_LISTS[list_index].len() {
            all[count] = OPERATION_LISTS[list_index][index];
            count += 1;
            index += 1;
        }
        list_index += 1;
    }
    all
};

/// Returns the operation with the path `path`, such as `collection.set_schema`.
pub fn find_operation(path: &str) -> Result<&'static OperationRegistration> {
    let found = ALL_OPERATIONS.iter().find(|registration| registration.facts.path() == path);
    found
        .filter(|registration| registration.generic.is_some())
        .ok_or_else(|| unknown_operation_error(path))
}

fn unknown_operation_error(path: &str) -> Error {
    let detail = format!(
        "the server cannot execute {path:?} by its name; if it is older than the client, upgrade the server first"
    );
    Error::new(Code::Unsupported, detail)
}
