//! Tests operations on all groups: feeds, statistics, backups and recovery.

use std::sync::atomic::{AtomicBool, Ordering};

use blockdb::{Db, Document, RequestId, TransactionOptions, Value, doc};
use blockdb_test_support::wait;

use super::Stage;
use crate::conformance::Ending;

const BANKS: [&str; 3] = ["bank.a", "bank.b", "bank.c"];

fn amount(document: &Document) -> i64 {
    match document.get("amount").unwrap() {
        Some(Value::Int(amount)) => amount,
        other => panic!("{other:?}"),
    }
}

/// Starts a cluster with one account in each group. Their sum is 0.
fn open_accounts() -> Stage {
    let stage = Stage::start(&BANKS);
    for bank in BANKS {
        stage.db.collection(bank).put("account", doc! { "amount": 0 }, None).unwrap();
    }
    stage
}

fn transfer(db: &Db, from: usize) {
    let moved = db.transaction(|tx| {
        [(from, -1), (from + 1, 1)].into_iter().try_for_each(|(bank, change)| {
            let bank = tx.collection(BANKS[bank % 3]);
            let before = amount(&bank.get_for_update("account")?.unwrap().document);
            bank.put("account", doc! { "amount": before + change }, None).map(drop)
        })
    });
    moved.unwrap();
}

fn sum(db: &Db) -> i64 {
    let summed = db.transaction_with(TransactionOptions::read_only(), |tx| {
        BANKS
            .iter()
            .map(|bank| Ok(amount(&tx.collection(bank).get("account")?.unwrap().document)))
            .sum()
    });
    summed.unwrap()
}

#[test]
fn snapshots_and_backups_have_whole_transactions() {
    let mut stage = open_accounts();
    let place = stage.shell.path("backup");
    stage.cluster.variables.push(("BLOCKDB_BACKUP_PLACE", place.to_str().unwrap().to_owned()));
    stage.cluster.terminate();
    stage.cluster.start_all();
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let db = &stage.db;
        let is_over = &is_over;
        for first in 0..2 {
            scope.spawn(move || {
                (first..)
                    .take_while(|_| !is_over.load(Ordering::Relaxed))
                    .for_each(|from| transfer(db, from));
            });
        }
        let _ending = Ending(is_over);
        for round in 0..3 {
            (0..20).for_each(|_| assert_eq!(sum(db), 0));
            stage.ok("backup --now");
            stage.shell.ok(&format!(
                "blockdb --db again-{round} restore backup; blockdb --db again-{round} verify"
            ));
            let again = Db::open(stage.shell.path(&format!("again-{round}"))).unwrap();
            assert_eq!(sum(&again), 0);
            transfer(&again, 0);
            stage.ok(&format!("cluster move bank.b --to {}", (round + 2) % 3));
        }
        wait::until("a transfer changes the last account", || {
            db.collection("bank.c").history("account").unwrap().len() > 1
        });
    });
    stage.verify();
}

#[test]
fn feeds_lists_and_results_of_commits_cover_all_groups() {
    let stage = open_accounts();
    let db = &stage.db;
    let mut watch = db.watch("bank.", None).unwrap();
    let tx = db.begin(TransactionOptions::default()).unwrap();
    let request = RequestId::named("test", "all");
    for bank in [2, 0, 1, 2] {
        tx.collection(BANKS[bank]).insert(doc! { "amount": 0 }).unwrap();
    }
    let done = tx.commit_once(&request).unwrap();
    for (written, bank) in done.records.iter().zip([2, 0, 1, 2]) {
        let record = db.collection(BANKS[bank]).get(&written.key).unwrap().unwrap();
        assert_eq!(
            (record.seq, record.transaction.as_ref()),
            (written.seq, Some(&done.transaction))
        );
    }
    (0..6).for_each(|from| transfer(db, from));

    let events: Vec<_> = db.changes("bank.", None).unwrap().map(Result::unwrap).collect();
    assert_eq!(events.len(), 3 + 4 + 12);
    assert!(events.is_sorted_by_key(|event| event.record.timestamp));
    for event in &events[BANKS.len()..] {
        assert_eq!(watch.next_within(wait::TIMEOUT).unwrap().unwrap().record, event.record);
    }
    for (at, event) in events.iter().enumerate() {
        let rest =
            db.changes("bank.", Some(&event.cursor)).unwrap().map(|event| event.unwrap().record);
        assert!(
            rest.eq(events[at + 1..].iter().map(|event| event.record.clone())),
            "after event {at}"
        );
    }
    let names: Vec<String> =
        db.collections("bank.").unwrap().into_iter().map(|info| info.name).collect();
    assert_eq!(names, BANKS);
    assert_eq!(db.stats().unwrap().collections, 3);
}

#[test]
fn one_node_with_all_groups_continues_after_the_others_are_lost_for_good() {
    let mut stage = open_accounts();
    (0..2).for_each(|from| transfer(&stage.db, from));
    stage.await_groups(|status| status.places.is_empty());
    stage.cluster.terminate();
    let shown = stage.shell.ok("blockdb --db node-2/data --output json cluster recover");
    let ends = serde_json::from_str::<serde_json::Value>(&shown).unwrap()["groups"].clone();
    assert!([0, 1].iter().all(|&at| ends[at]["group"] == at + 1 && ends[at]["entry"].is_u64()));
    let shown = stage.shell.ok("blockdb --db node-2/data --output table cluster recover");
    assert!(shown.contains("higher term in group 0"), "{shown}");
    assert!(
        stage
            .shell
            .ok("blockdb --db node-2/data cluster recover --yes")
            .contains("continues alone")
    );
    stage.cluster.start_node(2);
    stage.await_groups(|status| status.groups[0].leader == 2);
    stage.ok("cluster recover --yes");
    let alone = Db::connect(&stage.cluster.url(2)).unwrap();
    transfer(&alone, 2);
    for bank in BANKS {
        let account = alone.collection(bank).get("account").unwrap().unwrap();
        assert_eq!((account.revision, amount(&account.document)), (3, 0));
    }
}

#[test]
fn the_copy_of_a_monitor_has_the_collections_of_all_groups() {
    let stage = open_accounts();
    std::fs::write(stage.shell.path("auditor.key"), &stage.cluster.key).unwrap();
    for round in 1..=2 {
        transfer(&stage.db, 1);
        let url = stage.cluster.url(1);
        stage.shell.ok(&format!(
            "blockdb monitor {url} --verifier-key auditor.key --once --folder seen --copy copy"
        ));
        stage.shell.ok(&format!(
            "blockdb --db again-{round} restore copy && blockdb --db again-{round} verify"
        ));
        let again = Db::open(stage.shell.path(&format!("again-{round}"))).unwrap();
        assert_eq!(again.collection("bank.c").history("account").unwrap().len(), 1 + round);
        assert_eq!(sum(&again), 0);
    }
}
