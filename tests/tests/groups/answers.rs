//! Completeness proofs of a collection whose leader changes, and which moves to another group. The sorted
//! runs of the indexes from which proofs are made are never copied, so each replica builds its own.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use blockdb::proof::VerifierKeys;
use blockdb::{
    AnswerOptions, CheckedAnswer, Code, Db, OperationList, ProveFindOptions, Record, RequestId,
    Result, Value, check_answer, doc,
};

use crate::clients::no_lock_wait_options;
use crate::cluster_bootstrap::bootstrapped_image;
use crate::observations::MOVING_COLLECTION;
use crate::tasks::{CheckResult, lock_ignoring_poison};
use crate::transfers::{Transfers, collection_records};
use crate::world::{SimCluster, error_text};
use crate::{RandomFaults, Workload};

/// A proof with so many records has several pages, and their leaves fill several runs.
const RECORD_COUNT: i64 = 40;

const PROOF_WORKLOAD: Workload = Workload {
    name: "answers",
    faulty_tasks: &["mover", "transfer", "settle", "asker", "work"],
    run: prove_during_moves,
};

/// Makes the balances provable, and adds `count` accounts that no transfer uses.
fn prepare_provable_accounts(cluster: &SimCluster, count: i64) -> CheckResult {
    let change = |db: &Db| {
        let accounts = db.collection(MOVING_COLLECTION);
        accounts.create_index("by_balance", &["balance"], Default::default())?;
        accounts.make_provable("by_balance", Some("balance"))
    };
    cluster.request_any_node(change).map_err(error_text)?;
    set_balances(cluster, (0..count).map(|n| (format!("idle-{n}"), n)))
}

/// Sets the balances of accounts in one transaction.
fn set_balances(
    cluster: &SimCluster,
    balances: impl Iterator<Item = (String, i64)>,
) -> CheckResult {
    let mut list = OperationList::default();
    for (key, balance) in balances {
        list.put(MOVING_COLLECTION, &key, doc! { "balance": balance }, None);
    }
    let id = RequestId::expiring("answers", &cluster.random_below(u64::MAX).to_string());
    cluster
        .retry_until_ok(|| {
            cluster.request_any_node(|db| db.run_once(&list, no_lock_wait_options(), &id))
        })
        .map(drop)
}

/// A checked completeness proof, and the number of leaves that all clients knew before its request.
struct ObservedProof {
    proof: CheckedAnswer,
    known_leaf_count: u64,
}

/// Requests a proof of all accounts, or of their totals. A client whose cursor is outdated begins again.
fn prove_and_check(cluster: &SimCluster, is_totals_query: bool) -> CheckResult<ObservedProof> {
    let known_record = cluster.retry_until_ok(|| {
        cluster.request_any_node(|db| db.collection(MOVING_COLLECTION).get("x"))
    })?;
    let keys = cluster.retry_until_ok(|| {
        cluster.request_any_node(|db| VerifierKeys::parse(&db.verifier_key()?))
    })?;
    let filter = doc! { "balance": { "$gte": i64::MIN } };
    let options = ProveFindOptions { totals: is_totals_query, ..Default::default() };
    loop {
        let request =
            |db: &Db| match db.collection(MOVING_COLLECTION).prove_find(filter.clone(), &options) {
                Err(error) if error.detail().contains("ask again from the beginning") => Ok(None),
                proof => proof.map(Some),
            };
        let Some(bytes) = cluster.retry_until_ok(|| cluster.request_any_node(request))? else {
            continue;
        };
        let expected = AnswerOptions { filter: Some(&filter), ..Default::default() };
        let proof = check_answer(&bytes, &keys, expected).map_err(error_text)?;
        cluster.count_event("answer");
        return Ok(ObservedProof {
            proof,
            known_leaf_count: known_record.map_or(0, |record| record.seq + 1),
        });
    }
}

impl ObservedProof {
    /// Compares the answer with `log`, which has all records of the collection.
    fn check(&self, log: &[Record]) -> CheckResult {
        let ObservedProof { proof, known_leaf_count } = self;
        let covered_records = log.iter().filter(|record| record.seq < proof.covered);
        let newest: BTreeMap<_, _> = covered_records.map(|it| (&it.key, &it.document)).collect();
        let balance = |it: &&blockdb::Document| it.get("balance").ok()??.as_i64();
        let sum: i64 = newest.values().filter_map(balance).sum();
        let proven_records = proof.records.iter().map(|it| (&it.key, &it.document));
        let is_right = match proof.form {
            "totals" => proof.sum == Some(sum.to_string()),
            _ => proven_records.collect::<BTreeMap<_, _>>() == newest,
        };
        if is_right && proof.count == newest.len() as u64 && proof.covered >= *known_leaf_count {
            Ok(())
        } else {
            Err(format!(
                "after {known_leaf_count} leaves, {proof:?} does not match the records {newest:?}"
            ))
        }
    }
}

fn check_fresh_proofs(cluster: &SimCluster) -> CheckResult {
    let log = collection_records(cluster, MOVING_COLLECTION)?;
    [false, true]
        .into_iter()
        .try_for_each(|is_totals_query| prove_and_check(cluster, is_totals_query)?.check(&log))
}

/// Each replica audits the map commitments, also those that other nodes and groups have made.
fn verify_all(cluster: &SimCluster) -> CheckResult {
    cluster.run_replica_maintenance()?;
    for ((node, group), replica) in cluster.replicas() {
        let report =
            replica.db.database().verify(&Default::default(), &|_, _| {}).map_err(error_text)?;
        let has_unchecked_commitment =
            report.not_checked.iter().any(|note| note.contains("statement"));
        if !report.is_clean() || has_unchecked_commitment {
            return Err(format!("group {group} on node {node}: {report:?}"));
        }
    }
    Ok(())
}

fn prove_during_moves(cluster: &Arc<SimCluster>) -> CheckResult {
    let transfers = Transfers::default();
    let observed = Arc::new(Mutex::new(Vec::new()));
    prepare_provable_accounts(cluster, 10)?;
    cluster.start_mover_tasks();
    for target_group in [2, 0, 1] {
        transfers.spawn_clients(cluster);
        let client_observed = observed.clone();
        cluster.spawn_client("asker", move |cluster| {
            for is_totals_query in [false, true, false] {
                let proof = prove_and_check(cluster, is_totals_query)?;
                lock_ignoring_poison(&client_observed).push(proof);
                cluster.scheduler.sleep_us(cluster.random_below(200_000));
            }
            Ok(())
        });
        cluster.move_collection_to_group(MOVING_COLLECTION, target_group)?;
        cluster.await_clients();
    }
    cluster.stop_faults_and_quiesce();
    cluster.await_move_cleanup()?;
    let log = collection_records(cluster, MOVING_COLLECTION)?;
    lock_ignoring_poison(&observed).iter().try_for_each(|observed| observed.check(&log))?;
    check_fresh_proofs(cluster)?;
    verify_all(cluster)
}

/// Requests a chunk of the proof of all keys. Returns the cursor of the next one.
fn request_proof_chunk(cluster: &SimCluster, cursor: Option<&str>) -> Result<Option<String>> {
    let request = doc! { "collection": MOVING_COLLECTION, "filter": {}, "cursor": cursor };
    let json =
        cluster.request_any_node(|db| db.perform_named("collection.prove_find", &request))?;
    let next = blockdb::Document::from_json(&json)?.get("next_cursor")?;
    Ok(next.as_ref().and_then(Value::as_str).map(str::to_owned))
}

/// After `change`, the cursor of an earlier proof is refused, and new proofs are right.
fn check_proofs_across_change(
    cluster: &SimCluster,
    change: impl FnOnce() -> CheckResult,
) -> CheckResult {
    let first_cursor = cluster
        .retry_until_ok(|| request_proof_chunk(cluster, None))?
        .expect("the answer has several pages");
    let second_cursor =
        cluster.retry_until_ok(|| request_proof_chunk(cluster, Some(&first_cursor)))?;
    change()?;
    let refused = cluster.retry_until_ok(|| {
        match request_proof_chunk(cluster, second_cursor.as_deref()) {
            Err(error) if error.code() == Code::PreconditionFailed => Ok(Some(error)),
            other => other.map(|_| None),
        }
    })?;
    assert!(refused.is_some_and(|error| error.detail().contains("ask again from the beginning")));
    check_fresh_proofs(cluster)?;
    set_balances(cluster, [("x".to_owned(), 7)].into_iter())?;
    check_fresh_proofs(cluster)
}

fn change_leader(cluster: &Arc<SimCluster>, group: u32) -> CheckResult {
    let former_leader = cluster.group_log(group).leader;
    while cluster.group_log(group).leader == former_leader {
        cluster.elect_random_leader(group)?;
    }
    Ok(())
}

#[test]
fn answers_stay_right_and_cursors_end_when_the_leader_changes_or_the_collection_moves() {
    for seed in 0..2 {
        let run = SimCluster::run(bootstrapped_image(), seed, |cluster| {
            cluster.start_background_tasks()?;
            cluster.start_mover_tasks();
            prepare_provable_accounts(cluster, RECORD_COUNT)?;
            check_proofs_across_change(cluster, || change_leader(cluster, 1))?;
            check_proofs_across_change(cluster, || {
                cluster.move_collection_to_group(MOVING_COLLECTION, 2)
            })?;
            check_proofs_across_change(cluster, || change_leader(cluster, 2))?;
            // The first group has deleted its runs.
            check_proofs_across_change(cluster, || {
                cluster.move_collection_to_group(MOVING_COLLECTION, 1)
            })?;
            cluster.await_move_cleanup()?;
            verify_all(cluster)
        });
        run.map(drop).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}

#[test]
fn answers_during_transfers_and_moves_agree_with_the_log_despite_faults() {
    let test = "answers_during_transfers_and_moves_agree_with_the_log_despite_faults";
    // 160 cases, each with up to 12 faults among its first 600 fault points. Each of the events must occur.
    PROOF_WORKLOAD.run_with_random_faults(
        test,
        160,
        RandomFaults { count_max: 12, point_count: 600 },
        &["answer", "moved", "transfer committed"],
    );
}
