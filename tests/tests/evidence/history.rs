//! Rewritten and rolled-back history. An attacker without a signing key edits a closed database, corrects all
//! checksums, and rebuilds chain, tree, tiles, tables and restart point (`blockdb_tests::forger`). The database still
//! opens and reads normally. `verify` rejects it, and so does every client that holds a verifier key, a checkpoint, a
//! receipt or a state file. The tests also cover changes that none of them can detect.

mod before;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use before::{
    Before, DIR, KEY, KEY_ALONE, STATE, VERIFY, VERIFY_PINNED, options, verified, with_keys,
};
use blockdb::internals::ledger::{BodySlot, StoredLeaf};
use blockdb::internals::shard::entry::signed::TreeHead;
use blockdb::proof::{Checkpoint, Note};
use blockdb::{Code, Db, VerifyOptions, doc};
use blockdb_tests::forger::{Block, Forger};

/// Returns the block of a key's first revision, and its position in that block.
fn find(blocks: &[Block], key: &str) -> (usize, usize) {
    let of_key = |leaf: &StoredLeaf| leaf.key.as_deref() == Some(key.as_bytes());
    let place = |block: &Block| block.leaves.iter().position(of_key);
    let mut found = blocks.iter().enumerate().filter_map(|(at, block)| Some((at, place(block)?)));
    found.next().expect("the key is there")
}

fn change_document(blocks: &mut [Block]) {
    let (block, place) = find(blocks, KEY);
    let BodySlot::Live { body, .. } = &mut blocks[block].leaves[place].slot else {
        panic!("nobody erased it")
    };
    *body = doc! { "n": 999 }.into_bytes();
}

/// A change that an attacker may want: its name and its edit of the blocks.
type Edit = (&'static str, fn(&mut [Block]));

const EDITS: [Edit; 6] = [
    ("a document is another", change_document),
    ("a record is gone", |blocks| {
        let (block, place) = find(blocks, KEY);
        blocks[block].leaves.remove(place);
    }),
    ("a record is gone, and a new one at the end makes up for it", |blocks| {
        let (block, place) = find(blocks, KEY);
        let leaf = blocks[block].leaves.remove(place);
        let last = blocks.last_mut().expect("there are many");
        last.leaves.push(StoredLeaf { key: Some("k99".into()), ..leaf });
    }),
    ("two records have changed places", |blocks| {
        let (block, place) = find(blocks, KEY);
        let other = find(blocks, "k17");
        let leaf = blocks[block].leaves[place].clone();
        blocks[block].leaves[place] = std::mem::replace(&mut blocks[other.0].leaves[other.1], leaf);
    }),
    ("a record is a second older", |blocks| {
        let (block, place) = find(blocks, KEY);
        blocks[block].leaves[place].time_us -= 1_000_000;
    }),
    ("a block is a second older", |blocks| {
        let (block, _) = find(blocks, KEY);
        blocks[block].sealed_us -= 1_000_000;
    }),
];

/// How the attacker treats the traces of signing: the checkpoint file in the folder, and the last signature stored in
/// the restart point.
#[derive(Clone, Copy, Debug)]
enum Trace {
    Kept,
    /// Replaced by the genuine checkpoint from before the record.
    Early,
    Removed,
    /// Matches the forged log. This is possible only for the restart point, because a checkpoint needs a key.
    Fitting,
}

const TRACES: [(Trace, Trace); 8] = [
    (Trace::Kept, Trace::Kept),
    (Trace::Kept, Trace::Fitting),
    (Trace::Removed, Trace::Kept),
    (Trace::Removed, Trace::Removed),
    (Trace::Removed, Trace::Fitting),
    (Trace::Early, Trace::Kept),
    (Trace::Early, Trace::Early),
    (Trace::Early, Trace::Fitting),
];

fn signed(note: &str) -> TreeHead {
    let note = Note::parse(note).expect("a note");
    let Checkpoint { size, root, .. } = Checkpoint::parse_text(note.text()).expect("a checkpoint");
    TreeHead { size, root }
}

fn leave_traces(before: &Before, forger: &mut Forger, (checkpoint, memory): (Trace, Trace)) {
    let id = before.collection;
    forger.set_checkpoint(
        id,
        match checkpoint {
            Trace::Kept => Some(&before.late),
            Trace::Early => Some(&before.early),
            Trace::Removed | Trace::Fitting => None,
        },
    );
    let memory = match memory {
        Trace::Kept => Some(signed(&before.late)),
        Trace::Early => Some(signed(&before.early)),
        Trace::Removed => None,
        Trace::Fitting => Some(forger.head(id).expect("it can be read")),
    };
    forger.restart.signed.remove(&id);
    forger.restart.signed.extend(memory.map(|signed| (id, signed)));
    forger.store().expect("stores");
}

#[test]
fn a_rewritten_history_opens_but_contradicts_all_earlier_evidence() {
    let before = Before::new();
    assert_eq!(before.believers(&before.disk).len(), 7, "it is genuine");
    let mut believed = Vec::new();
    // Unoptimised builds test either a clean or an unclean shutdown, selected by the seed.
    let seed = std::env::var("BLOCKDB_SEED").ok().and_then(|seed| seed.parse::<usize>().ok());
    let seed = seed.unwrap_or(0);
    for (number, (edit, change)) in (seed..).zip(EDITS) {
        let mut forger = before.forged(change);
        for (number, traces) in (number..).zip(TRACES) {
            let only = blockdb_tests::is_debug_build().then(|| number.is_multiple_of(2));
            let chosen = |clean: &bool| only.is_none_or(|only| only == *clean);
            for clean in [true, false].into_iter().filter(chosen) {
                leave_traces(&before, &mut forger, traces);
                forger.restart.clean_shutdown = clean;
                forger.store().expect("stores");
                let believers = before.believers(&forger.disk);
                if !believers.is_empty() {
                    believed.push(format!("{edit}, {traces:?}, closed {clean}: {believers:?}"));
                }
            }
        }
    }
    assert!(believed.is_empty(), "{}", believed.join("\n"));
}

/// Control test: signed with the attacker's own keys, the forged database verifies. The signatures are therefore the
/// only evidence of the forgery.
#[test]
fn a_forgery_with_other_keys_is_detected_only_by_its_keys() {
    let before = Before::new();
    for (edit, change) in EDITS {
        let disk = Arc::new(before.disk.process_crash_image());
        let mut forger = Forger::new(disk.clone(), DIR).expect("it can be read");
        forger.rewrite(before.collection, change).expect("it can be written");
        forger.bring_keys(true).expect("it can be written");
        for id in [before.collection, forger.database] {
            forger.set_checkpoint(id, None);
        }
        forger.restart.signed.clear();
        forger.repair(&options(&disk, &before.clock)).expect("and signs at its end");
        assert_eq!(before.believers(&disk), [VERIFY], "{edit}");
        let db = options(&disk, &before.clock).read_only(true).open(DIR).expect("opens");
        let report = verified(&db, &VerifyOptions::default());
        assert!(report.not_checked.is_empty(), "{edit}: {:?}", report.not_checked);
        let covered = |(signed, leaves)| signed == Some(leaves);
        let sizes = report.collections.iter().map(|each| (each.signed_size, each.leaves));
        assert!(sizes.into_iter().all(covered), "{edit}: all of it is signed");
        // Opening it with the genuine key fails.
        let refused = with_keys(&disk, &before.clock).open(DIR).expect_err("not his keys");
        assert_eq!(refused.code(), Code::InvalidArgument, "{refused}");
    }
}

#[test]
fn a_key_that_claims_to_follow_the_genuine_one_has_to_be_signed_by_it() {
    let before = Before::new();
    let disk = Arc::new(before.disk.process_crash_image());
    let mut forger = Forger::new(disk.clone(), DIR).expect("it can be read");
    forger.rewrite(before.collection, change_document).expect("it can be written");
    forger.bring_keys(false).expect("it can be written");
    for id in [before.collection, forger.database] {
        forger.set_checkpoint(id, None);
    }
    forger.restart.signed.clear();
    forger.repair(&options(&disk, &before.clock)).expect("and signs at its end");
    assert_eq!(before.believers(&disk), [""; 0]);
    let db = options(&disk, &before.clock).read_only(true).open(DIR).expect("opens");
    let faults = verified(&db, &VerifyOptions::default()).faults;
    let [fault] = &faults[..] else { panic!("one thing is wrong: {faults:?}") };
    assert!(fault.what.contains("not signed by the key before"), "{fault:?}");
}

/// Opening a forged folder with the genuine key must not sign the forged log, as long as a trace of the last signature
/// exists.
#[test]
fn the_signer_refuses_what_does_not_continue_its_last_checkpoint() {
    let before = Before::new();
    let open = |disk: &Arc<blockdb::internals::disk::simulated::SimDisk>| -> Db {
        with_keys(disk, &before.clock).open(DIR).expect("it opens as if nothing had happened")
    };
    let write = |db: &Db| {
        for number in 0..9 {
            db.collection("c").insert((format!("new{number}"), doc! {})).expect("new");
        }
    };
    for (edit, change) in EDITS {
        let forger = before.forged(change);
        let db = open(&forger.disk);
        write(&db);
        let refused = db.collection("c").checkpoint().expect_err("it is another history");
        assert_eq!(refused.code(), Code::IntegrityViolation, "{edit}: {refused}");
        assert_eq!(db.close().expect_err("nor at close").code(), Code::IntegrityViolation);
    }
    // Without such a trace the signer cannot detect the forgery. Only parties that hold a checkpoint or a receipt can.
    let mut forger = before.forged(change_document);
    leave_traces(&before, &mut forger, (Trace::Removed, Trace::Removed));
    let db = open(&forger.disk);
    write(&db);
    db.close().expect("it signs");
    assert_eq!(before.believers(&forger.disk), [VERIFY, VERIFY_PINNED, KEY_ALONE]);
}

#[test]
fn an_older_copy_of_the_folder_is_refused_by_clients_with_later_evidence() {
    let before = Before::new();
    let older = Arc::new(before.older.process_crash_image());
    // The client's state file is stored elsewhere, so it is not rolled back.
    older.write_file(STATE, before.disk.read_file(STATE));
    assert_eq!(before.believers(&older), [VERIFY, VERIFY_PINNED, KEY_ALONE]);
    // Extending the log beyond its former size does not help either.
    let db = with_keys(&older, &before.clock).open(DIR).expect("opens");
    for number in 18..60 {
        db.collection("c").insert((format!("k{number}"), doc! { "n": number })).expect("new");
    }
    db.close().expect("closes");
    assert_eq!(before.believers(&older), [VERIFY, VERIFY_PINNED, KEY_ALONE]);
}

#[test]
fn a_client_that_has_seen_a_later_log_of_the_name_refuses_the_dropped_one() {
    let before = Before::new();
    let older = Arc::new(before.disk.process_crash_image());
    let operator = with_keys(&before.disk, &before.clock).verifier_key(&before.keys);
    let db = operator.state(STATE).open(DIR).expect("opens");
    db.drop_collection("c", false).expect("drops");
    let again = db.create_collection("c", Default::default()).expect("the name is free");
    again.insert((KEY, doc! {})).expect("new");
    again.get_verified(KEY).expect("proven, and the new log remembered");
    db.close().expect("closes");
    older.write_file(STATE, before.disk.read_file(STATE));
    let reader = options(&older, &before.clock).read_only(true).verifier_key(&before.keys);
    let db = reader.state(STATE).open(DIR).expect("opens");
    let refused = db.collection("c").get_verified(KEY).expect_err("it is the dropped one");
    assert_eq!(refused.code(), Code::IntegrityViolation, "{refused}");
}

/// In the command, Ctrl-C sets `stop`. Here the progress callback sets it.
#[test]
fn an_interrupted_verification_resumes_at_the_reported_block_and_finds_the_forgery() {
    let before = Before::new();
    let forger = before.forged(change_document);
    for (disk, is_forged) in [(&before.disk, false), (&forger.disk, true)] {
        let db = options(disk, &before.clock).read_only(true).open(DIR).expect("opens");
        let stop = Arc::new(AtomicBool::new(false));
        let mut run = VerifyOptions { collection: Some("c".to_owned()), ..Default::default() };
        run.stop = Some(stop.clone());
        let first = db.verify(&run, &|leaves, _| stop.store(leaves > 20, Ordering::Relaxed));
        let at = first.expect("verify runs").interrupted.expect("it was stopped");
        assert!((5..25).contains(&at.from_block), "{at:?}");
        run = VerifyOptions { from_block: Some(at.from_block), stop: None, ..run };
        let rest = verified(&db, &run);
        assert_eq!((rest.interrupted.is_none(), rest.is_clean()), (true, !is_forged), "{rest:?}");
        let left_out = format!("blocks 0 to {}", at.from_block - 1);
        assert!(rest.not_checked.iter().any(|what| what.contains(&left_out)), "{rest:?}");
    }
}

/// A log that claims to be only a minute old need not be signed yet.
#[test]
fn a_history_forged_within_a_minute_is_reported_as_unsigned_and_contradicts_evidence() {
    let before = Before::new();
    let mut forger = before.forged(|blocks| {
        change_document(blocks);
        for block in blocks {
            block.sealed_us = 1_767_230_000_000_000;
            block.leaves.iter_mut().for_each(|leaf| leaf.time_us = block.sealed_us);
        }
    });
    leave_traces(&before, &mut forger, (Trace::Removed, Trace::Removed));
    assert_eq!(before.believers(&forger.disk), [VERIFY, VERIFY_PINNED]);
    let db = options(&forger.disk, &before.clock).read_only(true).open(DIR).expect("opens");
    let told = verified(&db, &VerifyOptions::default()).not_checked;
    assert!(told.iter().any(|what| what.contains("are not signed yet")), "{told:?}");
}
