//! Operations that are typed methods of [`Engine`](crate::api::engine::Engine), because they are called very often or
//! return streams: reads and writes of records, queries, feeds, verified reads and transactions.

use super::{
    OperationRegistration, collection_operation_spec, database_operation_spec, on_transaction,
};
use crate::access::Permission::{Follow, Prove, Read, Write};

/// The operations of this file.
pub const OPERATIONS: &[OperationRegistration] = &OperationRegistration::engine_methods([
    database_operation_spec("run", "Executes a list of operations as one transaction.")
        .writes_idempotently()
        .http("POST /transactions")
        .grpc("Transact")
        .cli_command("txn"),
    database_operation_spec("begin", "Begins a transaction.")
        .http("POST /transactions/begin")
        .grpc("Begin"),
    database_operation_spec("changes", "Returns the changes of many collections in commit order.")
        .http("GET /changes")
        .grpc("Feed"),
    database_operation_spec("watch", "Follows the changes of many collections.")
        .endless_feed()
        .http("GET /changes")
        .grpc("Feed"),
    collection_operation_spec("insert", "Inserts a document under a new key.")
        .needs(Write)
        .writes_idempotently()
        .http("POST /collections/{collection}/records")
        .grpc("Insert")
        .cli_command("insert"),
    collection_operation_spec("put", "Appends the next revision of a key.")
        .needs(Write)
        .writes_idempotently()
        .http("PUT /collections/{collection}/records/{key}")
        .grpc("Put")
        .cli_command("put"),
    collection_operation_spec("insert_many", "Inserts many documents in batches.")
        .needs(Write)
        .writes()
        .http("POST /collections/{collection}/import")
        .grpc("InsertMany")
        .cli_command("import"),
    collection_operation_spec("get", "Returns a record.")
        .needs(Read)
        .http("GET /collections/{collection}/records/{key}")
        .grpc("Get")
        .cli_command("get"),
    collection_operation_spec("get_many", "Returns the newest revisions of several keys.")
        .needs(Read)
        .http("GET /collections/{collection}/records")
        .grpc("GetMany"),
    collection_operation_spec("history", "Returns all revisions of a key.")
        .needs(Read)
        .http("GET /collections/{collection}/records/{key}/history")
        .grpc("History")
        .cli_command("history"),
    collection_operation_spec("scan", "Returns the records in a range of keys.")
        .needs(Read)
        .http("GET /collections/{collection}/records")
        .grpc("Scan")
        .cli_command("scan"),
    collection_operation_spec("find", "Returns the records that match a filter.")
        .needs(Read)
        .http("POST /collections/{collection}/find")
        .grpc("Find")
        .cli_command("find"),
    collection_operation_spec("page", "Returns one page of the records that match a filter.")
        .needs(Read)
        .http("POST /collections/{collection}/find")
        .grpc("FindPage"),
    collection_operation_spec(
        "explain",
        "Executes a query, and returns its plan and how much it read.",
    )
    .needs(Read)
    .http("POST /collections/{collection}/find")
    .grpc("Explain")
    .cli_command("find"),
    collection_operation_spec("count", "Counts the records that match a filter.")
        .needs(Read)
        .http("POST /collections/{collection}/count")
        .grpc("Count")
        .cli_command("count"),
    collection_operation_spec("changes", "Returns all revisions of all records in sequence order.")
        .needs(Follow)
        .http("GET /collections/{collection}/changes")
        .grpc("Changes")
        .cli_command("export"),
    collection_operation_spec("watch", "Returns records as they are committed.")
        .needs(Follow)
        .endless_feed()
        .http("GET /collections/{collection}/changes")
        .grpc("Feed")
        .cli_command("watch"),
    // Over HTTP, a client gets receipts and tiles instead, and verifies them itself.
    collection_operation_spec(
        "get_verified",
        "Returns a record after verifying that it is in the log.",
    )
    .needs(Prove)
    .grpc("Prove"),
    collection_operation_spec("scan_verified", "Returns a complete range of the log, verified.")
        .needs(Prove)
        .grpc("ProveRange"),
    collection_operation_spec(
        "verify_against",
        "Checks that the log contains a published checkpoint.",
    )
    .needs(Prove)
    .grpc("Checkpoint")
    .cli_command("verify"),
    // In gRPC, these are the methods of collections, called with the transaction's id.
    on_transaction("insert", "Inserts a document under a new key.")
        .needs(Write)
        .writes()
        .http("POST /transactions/{id}/operations")
        .grpc("Insert"),
    on_transaction("put", "Appends the next revision of a key.")
        .needs(Write)
        .writes()
        .http("POST /transactions/{id}/operations")
        .grpc("Put"),
    on_transaction("get", "Returns the newest revision of a key.")
        .needs(Read)
        .http("POST /transactions/{id}/operations")
        .grpc("Get"),
    on_transaction("scan", "Returns the records in a range of keys.")
        .needs(Read)
        .http("POST /transactions/{id}/operations")
        .grpc("Scan"),
    on_transaction("find", "Returns the records that match a filter.")
        .needs(Read)
        .http("POST /transactions/{id}/operations")
        .grpc("Find"),
    on_transaction("count", "Counts the records that match a filter.")
        .needs(Read)
        .http("POST /transactions/{id}/operations")
        .grpc("Count"),
    // The client groups the records.
    on_transaction("aggregate", "Groups records, and returns counts, sums and other values.")
        .needs(Read)
        .http("POST /transactions/{id}/operations")
        .grpc("Find"),
    on_transaction("commit", "Commits all writes atomically.")
        .writes_idempotently()
        .http("POST /transactions/{id}/commit")
        .grpc("Commit"),
    on_transaction("rollback", "Rolls the transaction back.")
        .http("POST /transactions/{id}/rollback")
        .grpc("Rollback"),
]);
