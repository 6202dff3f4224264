//! Tests operations on all groups: feeds, statistics, backups and recovery.

use std::sync::atomic::{AtomicBool, Ordering};

use blockdb::{Db, Document, RequestId, TransactionOptions, Value, doc};
use blockdb_test_support::threads::SetFlagOnDrop;
use blockdb_test_support::wait;

use super::MultiGroupCluster;

const BANKS: [&str; 3] = ["bank.a", "bank.b", "bank.c"];

fn amount(document: &Document) -> i64 {
    match document.get("amount").unwrap() {
        Some(Value::Int(amount)) => amount,
        other => panic!("{other:?}"),
    }
}

/// Starts a cluster with one account in each group. Their sum is 0.
fn start_with_accounts() -> MultiGroupCluster {
    let fixture = MultiGroupCluster::start(&BANKS);
    for bank in BANKS {
        fixture.db.collection(bank).put("account", doc! { "amount": 0 }, None).unwrap();
    }
    fixture
}

fn transfer(db: &Db, from: usize) {
    let result = db.transaction(|tx| {
        [(from, -1), (from + 1, 1)].into_iter().try_for_each(|(bank_index, change)| {
            let bank = tx.collection(BANKS[bank_index % 3]);
            let before = amount(&bank.get_for_update("account")?.unwrap().document);
            bank.put("account", doc! { "amount": before + change }, None).map(drop)
        })
    });
    result.unwrap();
}

fn total_balance(db: &Db) -> i64 {
    let result = db.transaction_with(TransactionOptions::read_only(), |tx| {
        BANKS
            .iter()
            .map(|bank| Ok(amount(&tx.collection(bank).get("account")?.unwrap().document)))
            .sum()
    });
    result.unwrap()
}

#[test]
fn snapshots_and_backups_have_whole_transactions() {
    let mut fixture = start_with_accounts();
    let backup_path = fixture.shell.path("backup");
    fixture
        .cluster
        .env_variables
        .push(("BLOCKDB_BACKUP_PLACE", backup_path.to_str().unwrap().to_owned()));
    fixture.cluster.terminate_all();
    fixture.cluster.start_all();
    let should_stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let db = &fixture.db;
        let should_stop = &should_stop;
        for first in 0..2 {
            scope.spawn(move || {
                (first..)
                    .take_while(|_| !should_stop.load(Ordering::Relaxed))
                    .for_each(|from| transfer(db, from));
            });
        }
        let _stop_guard = SetFlagOnDrop(should_stop);
        for round in 0..3 {
            (0..20).for_each(|_| assert_eq!(total_balance(db), 0));
            fixture.run_ok("backup --now");
            fixture.shell.run_ok(&format!(
                "blockdb --db again-{round} restore backup; blockdb --db again-{round} verify"
            ));
            let restored_db = Db::open(fixture.shell.path(&format!("again-{round}"))).unwrap();
            assert_eq!(total_balance(&restored_db), 0);
            transfer(&restored_db, 0);
            fixture.run_ok(&format!("cluster move bank.b --to {}", (round + 2) % 3));
        }
        wait::until("a transfer changes the last account", || {
            db.collection("bank.c").history("account").unwrap().len() > 1
        });
    });
    fixture.verify();
}

#[test]
fn feeds_lists_and_results_of_commits_cover_all_groups() {
    let fixture = start_with_accounts();
    let db = &fixture.db;
    let mut watch = db.watch("bank.", None).unwrap();
    let tx = db.begin(TransactionOptions::default()).unwrap();
    let request_id = RequestId::named("test", "all");
    for bank in [2, 0, 1, 2] {
        tx.collection(BANKS[bank]).insert(doc! { "amount": 0 }).unwrap();
    }
    let commit_result = tx.commit_once(&request_id).unwrap();
    for (written_record, bank) in commit_result.records.iter().zip([2, 0, 1, 2]) {
        let record = db.collection(BANKS[bank]).get(&written_record.key).unwrap().unwrap();
        assert_eq!(
            (record.seq, record.transaction.as_ref()),
            (written_record.seq, Some(&commit_result.transaction))
        );
    }
    (0..6).for_each(|from| transfer(db, from));

    let events: Vec<_> = db.changes("bank.", None).unwrap().map(Result::unwrap).collect();
    assert_eq!(events.len(), 3 + 4 + 12);
    assert!(events.is_sorted_by_key(|event| event.record().unwrap().timestamp));
    for event in &events[BANKS.len()..] {
        let live = watch.next_within(wait::TIMEOUT).unwrap().unwrap();
        assert_eq!((&live.item, live.ends_commit), (&event.item, event.ends_commit));
    }
    for (index, event) in events.iter().enumerate() {
        let rest = db
            .changes("bank.", Some(&event.cursor))
            .unwrap()
            .map(|event| event.unwrap().into_record().unwrap());
        assert!(
            rest.eq(events[index + 1..].iter().map(|event| event.record().unwrap().clone())),
            "after event {index}"
        );
    }
    let names: Vec<String> =
        db.collections("bank.").unwrap().into_iter().map(|info| info.name).collect();
    assert_eq!(names, BANKS);
    assert_eq!(db.stats().unwrap().collections, 3);
}

#[test]
fn one_node_with_all_groups_continues_after_the_others_are_lost_for_good() {
    let mut fixture = start_with_accounts();
    (0..2).for_each(|from| transfer(&fixture.db, from));
    fixture.await_group_status(|status| status.places.is_empty());
    fixture.cluster.terminate_all();
    let stdout = fixture.shell.run_ok("blockdb --db node-2/data --output json cluster recover");
    let log_ends = serde_json::from_str::<serde_json::Value>(&stdout).unwrap()["groups"].clone();
    assert!(
        [0, 1].iter().all(
            |&index| log_ends[index]["group"] == index + 1 && log_ends[index]["entry"].is_u64()
        )
    );
    let stdout = fixture.shell.run_ok("blockdb --db node-2/data --output table cluster recover");
    assert!(stdout.contains("higher term in group 0"), "{stdout}");
    assert!(
        fixture
            .shell
            .run_ok("blockdb --db node-2/data cluster recover --yes")
            .contains("continues alone")
    );
    fixture.cluster.start_node(2);
    fixture.await_group_status(|status| status.groups[0].leader == 2);
    fixture.run_ok("cluster recover --yes");
    let survivor_db = Db::connect(&fixture.cluster.url(2)).unwrap();
    transfer(&survivor_db, 2);
    for bank in BANKS {
        let account = survivor_db.collection(bank).get("account").unwrap().unwrap();
        assert_eq!((account.revision, amount(&account.document)), (3, 0));
    }
}

#[test]
fn the_copy_of_a_monitor_has_the_collections_of_all_groups() {
    let fixture = start_with_accounts();
    std::fs::write(fixture.shell.path("auditor.key"), &fixture.cluster.verifier_key).unwrap();
    for round in 1..=2 {
        transfer(&fixture.db, 1);
        let url = fixture.cluster.url(1);
        fixture.shell.run_ok(&format!(
            "blockdb monitor {url} --verifier-key auditor.key --once --folder seen --copy copy"
        ));
        fixture.shell.run_ok(&format!(
            "blockdb --db again-{round} restore copy && blockdb --db again-{round} verify"
        ));
        let restored_db = Db::open(fixture.shell.path(&format!("again-{round}"))).unwrap();
        assert_eq!(restored_db.collection("bank.c").history("account").unwrap().len(), 1 + round);
        assert_eq!(total_balance(&restored_db), 0);
    }
}
