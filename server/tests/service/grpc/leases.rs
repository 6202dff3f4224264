//! What happens to open transactions when their connection closes.
#![allow(clippy::disallowed_methods, reason = "leases run in real time")]

use std::time::{Duration, Instant};

use blockdb::api::remote::wire;
use blockdb::{Db, KeyedDocument, doc};
use blockdb_proto::v1;
use blockdb_test_support::wait;

use crate::serving::{TestServer, test_config, tx_options_without_timeouts};

const LEASE_DURATION: Duration = Duration::from_secs(10);

#[test]
fn only_a_transaction_that_asks_for_it_ends_with_its_connection() {
    let db = Db::open(":memory:").unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let server = TestServer::start_with_all_services(&db, test_config());
    let started_at = Instant::now();
    let mut client = server.grpc_client();
    // The first one is older. So it would end no later than the second one, if it ended with the connection too.
    let [leased, bound] =
        [("leased", false), ("bound", true)].map(|(key, ends_with_connection)| {
            let options = Some(wire::encode_transaction_options(&tx_options_without_timeouts()));
            let begin = v1::BeginRequest { options, again: None, ends_with_connection };
            let transaction =
                server.block_on(client.begin(begin)).unwrap().into_inner().transaction;
            let item = KeyedDocument { key: Some(key.to_owned()), document: doc! {} };
            let insert = v1::InsertRequest {
                collection: "events".to_owned(),
                item: Some(wire::encode_item(&item)),
                transaction: Some(transaction.clone()),
                request: None,
            };
            server.block_on(client.insert(insert)).unwrap();
            v1::CommitRequest { transaction, ..Default::default() }
        });
    drop(client);
    wait::until("a transaction ends", || server.app.transactions.count() < 2);

    let mut client = server.grpc_client();
    let commit = server.block_on(client.commit(leased));
    assert!(commit.is_ok() || started_at.elapsed() > LEASE_DURATION, "{commit:?}");
    // The key is free, and the client of the transaction learns that it can run its function again.
    wait::until("both have ended", || server.app.transactions.count() == 0);
    events.insert(("bound", doc! {})).unwrap();
    let status = server.block_on(client.commit(bound)).unwrap_err();
    assert!(status.message().contains("lost the connection"), "{status:?}");
}
