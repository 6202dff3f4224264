//! Provable answers of a collection whose leader changes, and which moves. Runs are never copied, so each replica builds its own.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use blockdb::proof::VerifierKeys;
use blockdb::{
    AnswerOptions, CheckedAnswer, Code, Db, OperationList, ProveFindOptions, Record, RequestId,
    Result, Value, check_answer, doc,
};

use crate::Workload;
use crate::clients::impatient;
use crate::founding::founded;
use crate::observations::MOVING;
use crate::tasks::{Checked, locked};
use crate::transfers::{Transfers, records_of};
use crate::world::{World, text};

/// An answer with so many records has several pages, and their leaves fill several runs.
const RECORDS: i64 = 40;

const ANSWERS: Workload = Workload {
    name: "answers",
    tasks: &["mover", "transfer", "settle", "asker", "work"],
    run: ask_during_moves,
};

/// Makes the balances provable, and adds `count` accounts that no transfer uses.
fn prepare(world: &World, count: i64) -> Checked {
    let change = |db: &Db| {
        let accounts = db.collection(MOVING);
        accounts.create_index("by_balance", &["balance"], Default::default())?;
        accounts.make_provable("by_balance", Some("balance"))
    };
    world.ask(change).map_err(text)?;
    put(world, (0..count).map(|n| (format!("idle-{n}"), n)))
}

/// Sets the balances of accounts in one transaction.
fn put(world: &World, balances: impl Iterator<Item = (String, i64)>) -> Checked {
    let mut list = OperationList::default();
    for (key, balance) in balances {
        list.put(MOVING, &key, doc! { "balance": balance }, None);
    }
    let id = RequestId::named("answers", &world.below(u64::MAX).to_string());
    world.persist(|| world.ask(|db| db.run_once(&list, impatient(), &id))).map(drop)
}

/// An answer, and the number of leaves that all clients knew before its request.
struct Asked {
    answer: CheckedAnswer,
    known: u64,
}

/// Asks for all accounts, or for their totals. A client whose cursor is outdated begins again.
fn ask(world: &World, totals: bool) -> Checked<Asked> {
    let known = world.persist(|| world.ask(|db| db.collection(MOVING).get("x")))?;
    let keys = world.persist(|| world.ask(|db| VerifierKeys::parse(&db.verifier_key()?)))?;
    let filter = doc! { "balance": { "$gte": i64::MIN } };
    let options = ProveFindOptions { totals, ..Default::default() };
    loop {
        let request = |db: &Db| match db.collection(MOVING).prove_find(filter.clone(), &options) {
            Err(error) if error.detail().contains("ask again from the beginning") => Ok(None),
            answer => answer.map(Some),
        };
        let Some(bytes) = world.persist(|| world.ask(request))? else { continue };
        let expected = AnswerOptions { filter: Some(&filter), ..Default::default() };
        let answer = check_answer(&bytes, &keys, expected).map_err(text)?;
        world.count("answer");
        return Ok(Asked { answer, known: known.map_or(0, |record| record.seq + 1) });
    }
}

impl Asked {
    /// Compares the answer with `log`, which has all records of the collection.
    fn check(&self, log: &[Record]) -> Checked {
        let Asked { answer, known } = self;
        let covered = log.iter().filter(|record| record.seq < answer.covered);
        let newest: BTreeMap<_, _> = covered.map(|it| (&it.key, &it.document)).collect();
        let balance = |it: &&blockdb::Document| it.get("balance").ok()??.as_i64();
        let sum: i64 = newest.values().filter_map(balance).sum();
        let shown = answer.records.iter().map(|it| (&it.key, &it.document));
        let is_right = match answer.form {
            "totals" => answer.sum == Some(sum.to_string()),
            _ => shown.collect::<BTreeMap<_, _>>() == newest,
        };
        match is_right && answer.count == newest.len() as u64 && answer.covered >= *known {
            true => Ok(()),
            false => Err(format!("after {known} leaves, {answer:?} stands for {newest:?}")),
        }
    }
}

fn check_now(world: &World) -> Checked {
    let log = records_of(world, MOVING)?;
    [false, true].into_iter().try_for_each(|totals| ask(world, totals)?.check(&log))
}

/// Each replica audits the statements, also those that other nodes and groups have made.
fn verify_all(world: &World) -> Checked {
    world.work()?;
    for ((node, group), replica) in world.replicas() {
        let report = replica.db.database().verify(&Default::default(), &|_, _| {}).map_err(text)?;
        let is_unchecked = report.not_checked.iter().any(|what| what.contains("statement"));
        if !report.is_clean() || is_unchecked {
            return Err(format!("group {group} on node {node}: {report:?}"));
        }
    }
    Ok(())
}

fn ask_during_moves(world: &Arc<World>) -> Checked {
    let transfers = Transfers::default();
    let asked = Arc::new(Mutex::new(Vec::new()));
    prepare(world, 10)?;
    world.begin_moving();
    for to in [2, 0, 1] {
        transfers.begin_load(world);
        let own = asked.clone();
        world.client("asker", move |world| {
            for totals in [false, true, false] {
                let answer = ask(world, totals)?;
                locked(&own).push(answer);
                world.tasks.sleep(world.below(200_000));
            }
            Ok(())
        });
        world.move_to(MOVING, to)?;
        world.await_clients();
    }
    world.calm_down();
    world.await_cleaning()?;
    let log = records_of(world, MOVING)?;
    locked(&asked).iter().try_for_each(|asked| asked.check(&log))?;
    check_now(world)?;
    verify_all(world)
}

/// Requests a piece of the answer with all keys. Returns the cursor of the next one.
fn piece(world: &World, cursor: Option<&str>) -> Result<Option<String>> {
    let request = doc! { "collection": MOVING, "filter": {}, "cursor": cursor };
    let json = world.ask(|db| db.perform_named("collection.prove_find", &request))?;
    let next = blockdb::Document::from_json(&json)?.get("next_cursor")?;
    Ok(next.as_ref().and_then(Value::as_str).map(str::to_owned))
}

/// After `change`, the cursor of an earlier answer is refused, and new answers are right.
fn survive(world: &World, change: impl FnOnce() -> Checked) -> Checked {
    let first = world.persist(|| piece(world, None))?.expect("the answer has several pages");
    let second = world.persist(|| piece(world, Some(&first)))?;
    change()?;
    let refused = world.persist(|| match piece(world, second.as_deref()) {
        Err(error) if error.code() == Code::PreconditionFailed => Ok(Some(error)),
        other => other.map(|_| None),
    })?;
    assert!(refused.is_some_and(|error| error.detail().contains("ask again from the beginning")));
    check_now(world)?;
    put(world, [("x".to_owned(), 7)].into_iter())?;
    check_now(world)
}

fn change_leader(world: &Arc<World>, group: u32) -> Checked {
    let former = world.log(group).leader;
    while world.log(group).leader == former {
        world.elect(group)?;
    }
    Ok(())
}

#[test]
fn answers_stay_right_and_cursors_end_when_the_leader_changes_or_the_collection_moves() {
    for seed in 0..2 {
        let run = World::run(founded(), seed, |world| {
            world.begin_chores()?;
            world.begin_moving();
            prepare(world, RECORDS)?;
            survive(world, || change_leader(world, 1))?;
            survive(world, || world.move_to(MOVING, 2))?;
            survive(world, || change_leader(world, 2))?;
            // The first group has deleted its runs.
            survive(world, || world.move_to(MOVING, 1))?;
            world.await_cleaning()?;
            verify_all(world)
        });
        run.map(drop).unwrap_or_else(|what| panic!("seed {seed}: {what}"));
    }
}

#[test]
fn answers_during_transfers_and_moves_agree_with_the_log_despite_faults() {
    let test = "answers_during_transfers_and_moves_agree_with_the_log_despite_faults";
    ANSWERS.at_random(test, 160, (12, 600), &["answer", "moved", "transfer committed"]);
}
