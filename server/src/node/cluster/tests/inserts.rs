//! Tests that waiting inserts share one round of Raft.

use blockdb::api::group_insert::{CommitTurn, InsertWithRequestId};
use blockdb::{CollectionOptions, KeyedDocument, doc};
use futures_util::FutureExt;
use futures_util::future::join_all;

use super::SingleNodeCluster;

#[test]
fn one_round_serves_the_waiting_inserts_of_all_collections() {
    let node = SingleNodeCluster::bootstrap();
    let (db, server) = node.start_as_leader();
    let context = server.context();
    let cluster = context.cluster.clone().unwrap();
    let names: Vec<String> = (0..8).map(|number| format!("c{number}")).collect();
    for name in &names {
        // The end of a block needs a round too.
        db.create_collection(name, CollectionOptions::new().seal_interval_ms(0)).unwrap();
    }
    db.database().shard.seal_all().unwrap();
    db.wait_until_idle().unwrap();

    let _entered = node.runtime.enter();
    let exclusive_committer = CommitTurn::new(db.database());
    let rounds_before = cluster.replication_stats().count;
    let parse_insert = || {
        Ok(InsertWithRequestId {
            item: KeyedDocument { key: None, document: doc! {} },
            request: None,
        })
    };
    let mut inserts =
        join_all(names.iter().map(|name| context.app.insert(name.clone(), 10, parse_insert)));
    assert!((&mut inserts).now_or_never().is_none(), "all of them wait in the queue");
    drop(exclusive_committer);
    let records = node.runtime.block_on(inserts);
    assert_eq!(cluster.replication_stats().count - rounds_before, 1);
    for (record, name) in records.into_iter().zip(&names) {
        assert_eq!(record.unwrap().collection, *name);
    }
    node.runtime.block_on(server.stop()).unwrap();
}
