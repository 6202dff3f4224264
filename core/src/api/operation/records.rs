//! Operations that are typed methods of [`Engine`](crate::api::engine::Engine), because they are called very often or
//! return streams: reads and writes of records, queries, feeds, verified reads and transactions.

use super::{Registration, on_collection, on_database, on_transaction};
use crate::access::Permission::{Follow, Prove, Read, Write};

/// The operations of this file.
pub const OPERATIONS: &[Registration] = &Registration::typed_all([
    on_database("run", "Executes a list of operations as one transaction.")
        .writes_once()
        .http("POST /transactions")
        .grpc("Transact")
        .command("txn"),
    on_database("begin", "Begins a transaction.").http("POST /transactions/begin").grpc("Begin"),
    on_database("changes", "Returns the changes of many collections in commit order.")
        .http("GET /changes")
        .grpc("Feed"),
    on_database("watch", "Follows the changes of many collections.")
        .feed()
        .http("GET /changes")
        .grpc("Feed"),
    on_collection("insert", "Inserts a document under a new key.")
        .needs(Write)
        .writes_once()
        .http("POST /collections/{collection}/records")
        .grpc("Insert")
        .command("insert"),
    on_collection("put", "Appends the next revision of a key.")
        .needs(Write)
        .writes_once()
        .http("PUT /collections/{collection}/records/{key}")
        .grpc("Put")
        .command("put"),
    on_collection("insert_many", "Inserts many documents in batches.")
        .needs(Write)
        .writes()
        .http("POST /collections/{collection}/records")
        .grpc("InsertMany")
        .command("import"),
    on_collection("get", "Returns a record.")
        .needs(Read)
        .http("GET /collections/{collection}/records/{key}")
        .grpc("Get")
        .command("get"),
    on_collection("get_many", "Returns the newest revisions of several keys.")
        .needs(Read)
        .http("GET /collections/{collection}/records")
        .grpc("GetMany"),
    on_collection("history", "Returns all revisions of a key.")
        .needs(Read)
        .http("GET /collections/{collection}/records/{key}/history")
        .grpc("History")
        .command("history"),
    on_collection("scan", "Returns the records in a range of keys.")
        .needs(Read)
        .http("GET /collections/{collection}/records")
        .grpc("Scan")
        .command("scan"),
    on_collection("find", "Returns the records that match a filter.")
        .needs(Read)
        .http("POST /collections/{collection}/find")
        .grpc("Find")
        .command("find"),
    on_collection("page", "Returns one page of the records that match a filter.")
        .needs(Read)
        .http("POST /collections/{collection}/find")
        .grpc("FindPage"),
    on_collection("explain", "Executes a query, and returns its plan and how much it read.")
        .needs(Read)
        .http("POST /collections/{collection}/find")
        .grpc("Explain")
        .command("find"),
    on_collection("count", "Counts the records that match a filter.")
        .needs(Read)
        .http("POST /collections/{collection}/count")
        .grpc("Count")
        .command("count"),
    on_collection("changes", "Returns all revisions of all records in sequence order.")
        .needs(Follow)
        .http("GET /collections/{collection}/changes")
        .grpc("Changes")
        .command("export"),
    on_collection("watch", "Returns records as they are committed.")
        .needs(Follow)
        .feed()
        .http("GET /collections/{collection}/changes")
        .grpc("Feed")
        .command("watch"),
    // Over HTTP, a client gets receipts and tiles instead, and verifies them itself.
    on_collection("get_verified", "Returns a record after verifying that it is in the log.")
        .needs(Prove)
        .grpc("Prove"),
    on_collection("scan_verified", "Returns a complete range of the log, verified.")
        .needs(Prove)
        .grpc("ProveRange"),
    on_collection("verify_against", "Checks that the log contains a published checkpoint.")
        .needs(Prove)
        .grpc("Checkpoint")
        .command("verify"),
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
        .writes_once()
        .http("POST /transactions/{id}/commit")
        .grpc("Commit"),
    on_transaction("rollback", "Rolls the transaction back.")
        .http("POST /transactions/{id}/rollback")
        .grpc("Rollback"),
]);
