//! Rewritten and rolled-back history. An attacker without a signing key edits a closed database, corrects all
//! checksums, and rebuilds chain, tree, tiles, tables and restart point (`blockdb_tests::forger`). The database still
//! opens and reads normally. `verify` rejects it, and so does every client that holds a verifier key, a checkpoint, a
//! receipt or a state file. The tests also cover changes that none of them can detect.

mod genuine_db;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use blockdb::internals::ledger::{LedgerBodySlot, StoredLeaf};
use blockdb::internals::shard::entry::signed::TreeHead;
use blockdb::proof::{Checkpoint, Note};
use blockdb::{Code, Db, VerifyOptions, doc};
use blockdb_tests::forger::{EditableBlock, Forger};
use genuine_db::{
    CHECK_STATELESS_CLIENT, CHECK_VERIFY, CHECK_VERIFY_PINNED, CLIENT_STATE_PATH, DB_DIR,
    GenuineDb, TARGET_KEY, operator_options, options, run_verify,
};

/// Returns the block of a key's first revision, and its position in that block.
fn locate_record(blocks: &[EditableBlock], key: &str) -> (usize, usize) {
    let has_key = |leaf: &StoredLeaf| leaf.key.as_deref() == Some(key.as_bytes());
    let position_in_block = |block: &EditableBlock| block.leaves.iter().position(has_key);
    let mut found = blocks
        .iter()
        .enumerate()
        .filter_map(|(block_index, block)| Some((block_index, position_in_block(block)?)));
    found.next().expect("the key is there")
}

fn change_document(blocks: &mut [EditableBlock]) {
    let (block_index, leaf_index) = locate_record(blocks, TARGET_KEY);
    let LedgerBodySlot::Live { body, .. } = &mut blocks[block_index].leaves[leaf_index].body_slot
    else {
        panic!("nobody erased it")
    };
    *body = doc! { "n": 999 }.into_bytes();
}

/// A change that an attacker may want: its name and its edit of the blocks.
type Edit = (&'static str, fn(&mut [EditableBlock]));

const EDITS: [Edit; 6] = [
    ("a document is another", change_document),
    ("a record is gone", |blocks| {
        let (block_index, leaf_index) = locate_record(blocks, TARGET_KEY);
        blocks[block_index].leaves.remove(leaf_index);
    }),
    ("a record is gone, and a new one at the end makes up for it", |blocks| {
        let (block_index, leaf_index) = locate_record(blocks, TARGET_KEY);
        let leaf = blocks[block_index].leaves.remove(leaf_index);
        let last = blocks.last_mut().expect("there are many");
        last.leaves.push(StoredLeaf { key: Some("k99".into()), ..leaf });
    }),
    ("two records have changed places", |blocks| {
        let (block_index, leaf_index) = locate_record(blocks, TARGET_KEY);
        let other = locate_record(blocks, "k17");
        let leaf = blocks[block_index].leaves[leaf_index].clone();
        blocks[block_index].leaves[leaf_index] =
            std::mem::replace(&mut blocks[other.0].leaves[other.1], leaf);
    }),
    ("a record is a second older", |blocks| {
        let (block_index, leaf_index) = locate_record(blocks, TARGET_KEY);
        blocks[block_index].leaves[leaf_index].time_us -= 1_000_000;
    }),
    ("a block is a second older", |blocks| {
        let (block_index, _) = locate_record(blocks, TARGET_KEY);
        blocks[block_index].sealed_us -= 1_000_000;
    }),
];

/// How the attacker treats the traces of signing: the checkpoint file in the folder, and the last signature stored in
/// the restart point.
#[derive(Clone, Copy, Debug)]
enum SignatureTrace {
    Kept,
    /// Replaced by the genuine checkpoint from before the record.
    EarlierCheckpoint,
    Removed,
    /// Matches the forged log. This is possible only for the restart point, because a checkpoint needs a key.
    MatchingForgery,
}

const TRACES: [(SignatureTrace, SignatureTrace); 8] = [
    (SignatureTrace::Kept, SignatureTrace::Kept),
    (SignatureTrace::Kept, SignatureTrace::MatchingForgery),
    (SignatureTrace::Removed, SignatureTrace::Kept),
    (SignatureTrace::Removed, SignatureTrace::Removed),
    (SignatureTrace::Removed, SignatureTrace::MatchingForgery),
    (SignatureTrace::EarlierCheckpoint, SignatureTrace::Kept),
    (SignatureTrace::EarlierCheckpoint, SignatureTrace::EarlierCheckpoint),
    (SignatureTrace::EarlierCheckpoint, SignatureTrace::MatchingForgery),
];

fn parse_tree_head(note: &str) -> TreeHead {
    let note = Note::parse(note).expect("a note");
    let Checkpoint { size, root, .. } = Checkpoint::parse_text(note.text()).expect("a checkpoint");
    TreeHead { size, root }
}

fn set_signature_traces(
    genuine: &GenuineDb,
    forger: &mut Forger,
    checkpoint: SignatureTrace,
    restart_point_head: SignatureTrace,
) {
    let collection_id = genuine.collection;
    forger.set_checkpoint(
        collection_id,
        match checkpoint {
            SignatureTrace::Kept => Some(&genuine.latest_checkpoint),
            SignatureTrace::EarlierCheckpoint => Some(&genuine.early_checkpoint),
            SignatureTrace::Removed | SignatureTrace::MatchingForgery => None,
        },
    );
    let restart_point_head = match restart_point_head {
        SignatureTrace::Kept => Some(parse_tree_head(&genuine.latest_checkpoint)),
        SignatureTrace::EarlierCheckpoint => Some(parse_tree_head(&genuine.early_checkpoint)),
        SignatureTrace::Removed => None,
        SignatureTrace::MatchingForgery => {
            Some(forger.tree_head(collection_id).expect("it can be read"))
        }
    };
    forger.restart_point.signed_tree_heads.remove(&collection_id);
    forger
        .restart_point
        .signed_tree_heads
        .extend(restart_point_head.map(|signed| (collection_id, signed)));
    forger.store_restart_point().expect("stores");
}

#[test]
fn a_rewritten_history_opens_but_contradicts_all_earlier_evidence() {
    let genuine = GenuineDb::new();
    assert_eq!(genuine.passing_checks(&genuine.disk).len(), 7, "it is genuine");
    let mut undetected = Vec::new();
    // Unoptimised builds test either a clean or an unclean shutdown, selected by the seed.
    let seed = std::env::var("BLOCKDB_SEED").ok().and_then(|seed| seed.parse::<usize>().ok());
    let seed = seed.unwrap_or(0);
    for (number, (edit_name, change)) in (seed..).zip(EDITS) {
        let mut forger = genuine.forge_history(change);
        for (number, traces) in (number..).zip(TRACES) {
            let (checkpoint_trace, head_trace) = traces;
            let required_clean_shutdown =
                blockdb_tests::is_debug_build().then(|| number.is_multiple_of(2));
            let is_chosen = |is_clean_shutdown: &bool| {
                required_clean_shutdown.is_none_or(|only_clean| only_clean == *is_clean_shutdown)
            };
            for clean in [true, false].into_iter().filter(is_chosen) {
                set_signature_traces(&genuine, &mut forger, checkpoint_trace, head_trace);
                forger.restart_point.clean_shutdown = clean;
                forger.store_restart_point().expect("stores");
                let passing_checks = genuine.passing_checks(&forger.disk);
                if !passing_checks.is_empty() {
                    undetected.push(format!(
                        "{edit_name}, {traces:?}, closed {clean}: {passing_checks:?}"
                    ));
                }
            }
        }
    }
    assert!(undetected.is_empty(), "{}", undetected.join("\n"));
}

/// Control test: signed with the attacker's own keys, the forged database verifies. The signatures are therefore the
/// only evidence of the forgery.
#[test]
fn a_forgery_with_other_keys_is_detected_only_by_its_keys() {
    let genuine = GenuineDb::new();
    for (edit_name, change) in EDITS {
        let disk = Arc::new(genuine.disk.process_crash_image());
        let mut forger = Forger::new(disk.clone(), DB_DIR).expect("it can be read");
        forger.rewrite(genuine.collection, change).expect("it can be written");
        let replaces_genuine_keys = true;
        forger.install_own_keys(replaces_genuine_keys).expect("it can be written");
        for id in [genuine.collection, forger.database_id] {
            forger.set_checkpoint(id, None);
        }
        forger.restart_point.signed_tree_heads.clear();
        forger
            .rebuild_derived_files(&options(&disk, &genuine.clock))
            .expect("and signs at its end");
        assert_eq!(genuine.passing_checks(&disk), [CHECK_VERIFY], "{edit_name}");
        let db = options(&disk, &genuine.clock).read_only(true).open(DB_DIR).expect("opens");
        let report = run_verify(&db, &VerifyOptions::default());
        assert!(report.not_checked.is_empty(), "{edit_name}: {:?}", report.not_checked);
        let is_fully_signed = |(signed, leaves)| signed == Some(leaves);
        let sizes = report.collections.iter().map(|each| (each.signed_size, each.leaves));
        assert!(sizes.into_iter().all(is_fully_signed), "{edit_name}: all of it is signed");
        // Opening it with the genuine key fails.
        let error = operator_options(&disk, &genuine.clock).open(DB_DIR).expect_err("not his keys");
        assert_eq!(error.code(), Code::InvalidArgument, "{error}");
    }
}

#[test]
fn a_key_that_claims_to_follow_the_genuine_one_has_to_be_signed_by_it() {
    let genuine = GenuineDb::new();
    let disk = Arc::new(genuine.disk.process_crash_image());
    let mut forger = Forger::new(disk.clone(), DB_DIR).expect("it can be read");
    forger.rewrite(genuine.collection, change_document).expect("it can be written");
    forger.install_own_keys(false).expect("it can be written");
    for id in [genuine.collection, forger.database_id] {
        forger.set_checkpoint(id, None);
    }
    forger.restart_point.signed_tree_heads.clear();
    forger.rebuild_derived_files(&options(&disk, &genuine.clock)).expect("and signs at its end");
    assert_eq!(genuine.passing_checks(&disk), [""; 0]);
    let db = options(&disk, &genuine.clock).read_only(true).open(DB_DIR).expect("opens");
    let faults = run_verify(&db, &VerifyOptions::default()).faults;
    let [fault] = &faults[..] else { panic!("one thing is wrong: {faults:?}") };
    assert!(fault.what.contains("not signed by the key before"), "{fault:?}");
}

/// Opening a forged folder with the genuine key must not sign the forged log, as long as a trace of the last signature
/// exists.
#[test]
fn the_signer_refuses_what_does_not_continue_its_last_checkpoint() {
    let genuine = GenuineDb::new();
    let open = |disk: &Arc<blockdb::internals::disk::simulated::SimDisk>| -> Db {
        operator_options(disk, &genuine.clock)
            .open(DB_DIR)
            .expect("it opens as if nothing had happened")
    };
    let write = |db: &Db| {
        for number in 0..9 {
            db.collection("c").insert((format!("new{number}"), doc! {})).expect("new");
        }
    };
    for (edit_name, change) in EDITS {
        let forger = genuine.forge_history(change);
        let db = open(&forger.disk);
        write(&db);
        let error = db.collection("c").checkpoint().expect_err("it is another history");
        assert_eq!(error.code(), Code::IntegrityViolation, "{edit_name}: {error}");
        assert_eq!(db.close().expect_err("nor at close").code(), Code::IntegrityViolation);
    }
    // Without such a trace the signer cannot detect the forgery. Only parties that hold a checkpoint or a receipt can.
    let mut forger = genuine.forge_history(change_document);
    set_signature_traces(&genuine, &mut forger, SignatureTrace::Removed, SignatureTrace::Removed);
    let db = open(&forger.disk);
    write(&db);
    db.close().expect("it signs");
    assert_eq!(
        genuine.passing_checks(&forger.disk),
        [CHECK_VERIFY, CHECK_VERIFY_PINNED, CHECK_STATELESS_CLIENT]
    );
}

#[test]
fn an_older_copy_of_the_folder_is_refused_by_clients_with_later_evidence() {
    let genuine = GenuineDb::new();
    let older = Arc::new(genuine.older_disk.process_crash_image());
    // The client's state file is stored elsewhere, so it is not rolled back.
    older.write_file(CLIENT_STATE_PATH, genuine.disk.read_file(CLIENT_STATE_PATH));
    assert_eq!(
        genuine.passing_checks(&older),
        [CHECK_VERIFY, CHECK_VERIFY_PINNED, CHECK_STATELESS_CLIENT]
    );
    // Extending the log beyond its former size does not help either.
    let db = operator_options(&older, &genuine.clock).open(DB_DIR).expect("opens");
    for number in 18..60 {
        db.collection("c").insert((format!("k{number}"), doc! { "n": number })).expect("new");
    }
    db.close().expect("closes");
    assert_eq!(
        genuine.passing_checks(&older),
        [CHECK_VERIFY, CHECK_VERIFY_PINNED, CHECK_STATELESS_CLIENT]
    );
}

#[test]
fn a_client_that_has_seen_a_later_log_of_the_name_refuses_the_dropped_one() {
    let genuine = GenuineDb::new();
    let older = Arc::new(genuine.disk.process_crash_image());
    let operator_client_options =
        operator_options(&genuine.disk, &genuine.clock).verifier_key(&genuine.verifier_keys);
    let db = operator_client_options.state(CLIENT_STATE_PATH).open(DB_DIR).expect("opens");
    db.drop_collection("c", false).expect("drops");
    let recreated = db.create_collection("c", Default::default()).expect("the name is free");
    recreated.insert((TARGET_KEY, doc! {})).expect("new");
    recreated.get_verified(TARGET_KEY).expect("proven, and the new log remembered");
    db.close().expect("closes");
    older.write_file(CLIENT_STATE_PATH, genuine.disk.read_file(CLIENT_STATE_PATH));
    let reader_options =
        options(&older, &genuine.clock).read_only(true).verifier_key(&genuine.verifier_keys);
    let db = reader_options.state(CLIENT_STATE_PATH).open(DB_DIR).expect("opens");
    let error = db.collection("c").get_verified(TARGET_KEY).expect_err("it is the dropped one");
    assert_eq!(error.code(), Code::IntegrityViolation, "{error}");
}

/// In the command, Ctrl-C sets `stop`. Here the progress callback sets it.
#[test]
fn an_interrupted_verification_resumes_at_the_reported_block_and_finds_the_forgery() {
    let genuine = GenuineDb::new();
    let forger = genuine.forge_history(change_document);
    for (disk, is_forged) in [(&genuine.disk, false), (&forger.disk, true)] {
        let db = options(disk, &genuine.clock).read_only(true).open(DB_DIR).expect("opens");
        let stop = Arc::new(AtomicBool::new(false));
        let mut verify_options =
            VerifyOptions { collection: Some("c".to_owned()), ..Default::default() };
        verify_options.stop = Some(stop.clone());
        let interrupted_result =
            db.verify(&verify_options, &|leaves, _| stop.store(leaves > 20, Ordering::Relaxed));
        let interruption =
            interrupted_result.expect("verify runs").interrupted.expect("it was stopped");
        assert!((5..25).contains(&interruption.from_block), "{interruption:?}");
        verify_options = VerifyOptions {
            from_block: Some(interruption.from_block),
            stop: None,
            ..verify_options
        };
        let resumed_report = run_verify(&db, &verify_options);
        assert_eq!(
            (resumed_report.interrupted.is_none(), resumed_report.is_clean()),
            (true, !is_forged),
            "{resumed_report:?}"
        );
        let skipped_blocks = format!("blocks 0 to {}", interruption.from_block - 1);
        assert!(
            resumed_report.not_checked.iter().any(|note| note.contains(&skipped_blocks)),
            "{resumed_report:?}"
        );
    }
}

/// A log that claims to be only a minute old need not be signed yet.
#[test]
fn a_history_forged_within_a_minute_is_reported_as_unsigned_and_contradicts_evidence() {
    let genuine = GenuineDb::new();
    let mut forger = genuine.forge_history(|blocks| {
        change_document(blocks);
        for block in blocks {
            block.sealed_us = 1_767_230_000_000_000;
            block.leaves.iter_mut().for_each(|leaf| leaf.time_us = block.sealed_us);
        }
    });
    set_signature_traces(&genuine, &mut forger, SignatureTrace::Removed, SignatureTrace::Removed);
    assert_eq!(genuine.passing_checks(&forger.disk), [CHECK_VERIFY]);
    let db = options(&forger.disk, &genuine.clock).read_only(true).open(DB_DIR).expect("opens");
    let not_checked = run_verify(&db, &VerifyOptions::default()).not_checked;
    assert!(not_checked.iter().any(|note| note.contains("are not signed yet")), "{not_checked:?}");
}
