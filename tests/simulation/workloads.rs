//! The scripted workloads. Each exercises one part of the engine, and the last ones exercise all of it. They
//! are as short as possible while their part still runs several times.
//!
//! The first argument of most steps is the collection. The flag of `create` allows revisions, and that of
//! `drop_collection` purges. Numbers stand for the keys of a series, and two numbers for a range of them.

use blockdb::{Durability, ErasedRevisions};

use super::script::{ScriptBuilder, ScriptStep, WorkloadScript};
use super::{mix_seeds, seed_from_name};

type BuildFn = fn(&mut ScriptBuilder);

const WORKLOADS: [(&str, Durability, BuildFn); 25] = [
    ("insert", Durability::Sync, insert),
    ("batch", Durability::Sync, batch),
    ("flush", Durability::Sync, flush),
    ("compaction", Durability::Sync, compaction),
    ("seal", Durability::Sync, seal),
    ("restart_point", Durability::Sync, restart_point),
    ("create", Durability::Sync, create),
    ("configure", Durability::Sync, configure),
    ("drop", Durability::Sync, drop_and_recreate),
    ("purge", Durability::Sync, purge_and_recreate),
    ("put", Durability::Sync, put),
    ("reopen", Durability::Sync, reopen),
    ("kill", Durability::Sync, kill),
    ("many_collections", Durability::Sync, many_collections),
    ("time", Durability::Sync, time),
    ("transaction", Durability::Sync, transaction),
    ("erase", Durability::Sync, erase),
    ("encrypt", Durability::Sync, encrypt),
    ("encrypted", Durability::Sync, encrypted),
    ("everything", Durability::Sync, everything),
    ("interval", Durability::Interval(100), everything),
    ("none", Durability::None, without_sync),
    ("transaction_interval", Durability::Interval(100), transaction),
    ("transaction_none", Durability::None, transaction),
    ("erase_none", Durability::None, erase),
];

/// Returns all workloads, generated from `seed`.
pub fn all_scripts(seed: u64) -> Vec<WorkloadScript> {
    let generate = |(name, durability, build): (&'static str, Durability, BuildFn)| {
        let mut builder = ScriptBuilder::new(mix_seeds(seed, seed_from_name(name)));
        build(&mut builder);
        builder.finish(name, durability)
    };
    WORKLOADS.map(generate).into()
}

fn insert(script: &mut ScriptBuilder) {
    script
        .create("a", false)
        .insert_each("a", 0, 60)
        .step(ScriptStep::RunBackground)
        .insert_each("a", 60, 70);
}

fn batch(script: &mut ScriptBuilder) {
    script.create("a", false);
    for round in 0..12 {
        let count = 1 + script.rng.next_below(14);
        script.insert_batch("a", round * 20, round * 20 + count);
    }
    script.step(ScriptStep::RunBackground).insert_batch("a", 900, 940).seal("a");
}

fn flush(script: &mut ScriptBuilder) {
    script.create("a", false);
    for round in 0..4 {
        script.insert_batch("a", round * 30, round * 30 + 18).flush("a").insert_each(
            "a",
            round * 30 + 18,
            round * 30 + 21,
        );
    }
}

fn compaction(script: &mut ScriptBuilder) {
    script.create("a", true);
    for round in 0..9 {
        script.insert_batch("a", round * 40, round * 40 + 24).put("a", round * 40).flush("a");
    }
    script.step(ScriptStep::RunBackground).put("a", 3);
}

fn seal(script: &mut ScriptBuilder) {
    script.create("a", false).create("b", false);
    for round in 0..7 {
        script.insert_each("a", round * 3, round * 3 + 2).seal("a");
        script.insert("b", &format!("b{round}")).seal("b").seal("b");
    }
}

fn restart_point(script: &mut ScriptBuilder) {
    script.create("a", false);
    for round in 0..6 {
        script.insert_batch("a", round * 20, round * 20 + 15).step(ScriptStep::MakeRestartPoint);
        script.insert_each("a", round * 20 + 15, round * 20 + 18);
    }
    script.step(ScriptStep::RunBackground);
}

fn create(script: &mut ScriptBuilder) {
    for number in 0..9 {
        let name = format!("c{number}");
        script.create(&name, number % 2 == 0).insert(&name, "first");
        if number % 3 == 2 {
            script.step(ScriptStep::AdvanceClock { ms: 600 }).step(ScriptStep::RunBackground);
        }
    }
    script.step(ScriptStep::MakeRestartPoint).create("late", false);
}

fn configure(script: &mut ScriptBuilder) {
    script.create("a", false).insert_each("a", 0, 6);
    script.configure("a", "block_records", 3).insert_each("a", 6, 12);
    script.configure("a", "revisions", true).put("a", 1).put("a", 1).put("a", 99);
    script.configure("a", "compression", "none").insert_batch("a", 20, 32).seal("a");
    script.configure("a", "description", "events of a day").step(ScriptStep::MakeRestartPoint);
    script.configure("a", "compression", "lz4").insert_batch("a", 40, 52).flush("a");
    script.configure("a", "description", "events of a week").step(ScriptStep::Reopen).put("a", 20);
}

fn drop_and_recreate(script: &mut ScriptBuilder) {
    for round in 0..4 {
        script.create("a", false).insert_batch("a", round, round + 9);
        if round % 2 == 0 {
            script.flush("a");
        }
        script.drop_collection("a", false);
    }
    script
        .create("b", false)
        .insert("b", "stays")
        .step(ScriptStep::MakeRestartPoint)
        .create("a", true)
        .put("a", 1);
}

fn purge_and_recreate(script: &mut ScriptBuilder) {
    script.create("b", false).insert_batch("b", 0, 7);
    for round in 0..3 {
        script.create("a", false);
        script.configure("a", "compression", "none").insert_batch("a", round, round + 12);
        if round != 1 {
            script.flush("a");
        }
        script.drop_collection("a", true);
    }
    script
        .insert("b", "after")
        .create("a", false)
        .insert("a", "new")
        .step(ScriptStep::Reopen)
        .insert("a", "newer");
}

fn put(script: &mut ScriptBuilder) {
    script.create("a", true);
    for round in 0..8 {
        for number in 0..5 {
            script.put("a", number * (1 + round % 3));
        }
        match round % 4 {
            1 => script.flush("a"),
            3 => script.step(ScriptStep::MakeRestartPoint),
            _ => script,
        };
    }
}

fn reopen(script: &mut ScriptBuilder) {
    script.create("a", true).insert_each("a", 0, 5).step(ScriptStep::Reopen);
    for round in 1..5 {
        script
            .insert_batch("a", round * 40, round * 40 + 9 * round)
            .put("a", round * 40)
            .step(ScriptStep::Reopen);
        script.insert("a", &format!("between-{round}"));
    }
    script.step(ScriptStep::Reopen).step(ScriptStep::Reopen);
}

fn kill(script: &mut ScriptBuilder) {
    script.create("a", true).insert_each("a", 0, 5).step(ScriptStep::Kill);
    for round in 1..5 {
        script.insert_batch("a", round * 20, round * 20 + 8).put("a", 2);
        match round % 3 {
            0 => script.step(ScriptStep::MakeRestartPoint),
            1 => script.flush("a"),
            _ => script,
        };
        script.insert("a", &format!("before-{round}")).step(ScriptStep::Kill);
    }
    script.put("a", 2).step(ScriptStep::Kill).step(ScriptStep::Kill).put("a", 2);
}

fn many_collections(script: &mut ScriptBuilder) {
    let names: Vec<String> = (0..12).map(|number| format!("m{number:02}")).collect();
    names.iter().for_each(|name| {
        script.create(name, false);
    });
    for round in 0..3 {
        for name in &names {
            script.insert(name, &format!("r{round}"));
        }
        match round {
            0 => script.step(ScriptStep::AdvanceClock { ms: 1500 }).step(ScriptStep::RunBackground),
            1 => script.step(ScriptStep::MakeRestartPoint),
            _ => script.step(ScriptStep::Reopen),
        };
    }
    script.insert_batch("m03", 0, 30).step(ScriptStep::RunBackground);
}

fn time(script: &mut ScriptBuilder) {
    script.create("a", false).create("b", false);
    for round in 0..8 {
        script
            .insert("a", &format!("a{round}"))
            .step(ScriptStep::AdvanceClock { ms: 700 })
            .step(ScriptStep::RunBackground);
        script.insert("b", &format!("b{round}"));
        script.step(ScriptStep::ClockJump { seconds: if round % 2 == 0 { -3600 } else { 7200 } });
    }
    script
        .step(ScriptStep::AdvanceClock { ms: 601_000 })
        .step(ScriptStep::RunBackground)
        .insert("a", "late");
}

/// Collection `a` has revisions and `b` has none. Blocks of 4 records become full within transactions and
/// directly after them. `a+x` inserts the key `x` into the collection `a`, and `a=x` puts it.
fn transaction(script: &mut ScriptBuilder) {
    script.create("a", true).create("b", false).create("c", true);
    script.configure("a", "block_records", 4).configure("b", "block_records", 4);
    script.transaction("a+x b+1 a=x a=x c+1").insert("b", "2").insert("b", "3");
    // The block of `b` needs one more record, and the block of `a` is full.
    script.insert("a", "y").transaction("b+4 a=x").transaction("a=y").seal("b");
    script
        .rolled_back_transaction("a=x b+5 c=1")
        .transaction("a=x b+5 b+1 c=1")
        .transaction("c+2 b=5");
    script.transaction("b+5 b+6 a=new c=1 b+7 c=1 b+8 a=new b+9 b+10").flush("a");
    script.put("a", 1).transaction("b+11 default+1 c=2").step(ScriptStep::MakeRestartPoint);
    script.transaction("a=x c=1").rolled_back_transaction("c=1 a=x").step(ScriptStep::Kill);
    script.transaction("c=1 a=x b+12").seal("c").transaction("b+13 a=x").flush("b");
    script
        .step(ScriptStep::AdvanceClock { ms: 1_500 })
        .step(ScriptStep::RunBackground)
        .transaction("a=y b+14");
    script.drop_collection("c", false).transaction("a=y c+1").transaction("b+15 a=y");
    script.step(ScriptStep::Reopen).transaction("a=x b+16 a=x");
}

/// Erases records that are in several segments of a ledger, in unfinished blocks, and only in the log.
fn erase(script: &mut ScriptBuilder) {
    script.create("a", true).create("b", false).insert_batch("b", 0, 40).put("a", 1).put("a", 1);
    script
        .put("a", 2)
        .flush("b")
        .erase("b", &[3, 20])
        .insert_each("b", 40, 44)
        .erase("b", &[4, 42]);
    script.erase_revisions("a", &[1], ErasedRevisions::One(1), false).put("a", 1).erase("a", &[1]);
    // The log entries of these documents and of their erasure are recycled before the documents are removed from the files.
    script
        .put("a", 1)
        .erase_in_background("b", &[5, 6, 30])
        .insert_batch("b", 50, 70)
        .step(ScriptStep::MakeRestartPoint);
    script
        .insert_batch("b", 70, 90)
        .step(ScriptStep::MakeRestartPoint)
        .step(ScriptStep::AdvanceClock { ms: 5_500 });
    script
        .insert("b", "between")
        .step(ScriptStep::RunBackground)
        .erase_in_background("a", &[2])
        .step(ScriptStep::Kill);
    script
        .put("a", 2)
        .erase_in_background("b", &[7])
        .step(ScriptStep::Reopen)
        .step(ScriptStep::WaitForBackgroundWork)
        .erase("b", &[8, 50]);
    script.step(ScriptStep::Reopen).insert("b", "last");
}

/// Encrypts a database in use, and then changes its master key.
fn encrypt(script: &mut ScriptBuilder) {
    script.create("a", true).insert_each("a", 0, 8).flush("a").create("b", false);
    script
        .insert_batch("b", 0, 20)
        .step(ScriptStep::ReopenWithKey { master_key_number: 1 })
        .put("a", 1)
        .step(ScriptStep::Encrypt);
    script
        .put("a", 1)
        .insert_batch("b", 20, 32)
        .flush("b")
        .step(ScriptStep::ChangeMasterKey { master_key_number: 2 });
    script
        .insert_batch("b", 40, 52)
        .step(ScriptStep::Kill)
        .put("a", 1)
        .step(ScriptStep::ChangeMasterKey { master_key_number: 3 });
    script.erase("b", &[3]).step(ScriptStep::Reopen).insert("b", "last");
}

/// Does everything with encrypted files.
fn encrypted(script: &mut ScriptBuilder) {
    script.step(ScriptStep::ReopenWithKey { master_key_number: 1 }).step(ScriptStep::Encrypt);
    everything(script);
}

fn everything(script: &mut ScriptBuilder) {
    script.create("a", true).create("b", false).insert_each("a", 0, 6).insert_batch("b", 0, 12);
    script.put("a", 1).put("a", 2).transaction("a=x b+t1 a=x").seal("a").flush("b");
    script.step(ScriptStep::MakeRestartPoint);
    script.create("c", false).insert_batch("c", 0, 20).step(ScriptStep::AdvanceClock { ms: 1500 });
    script.step(ScriptStep::RunBackground).insert("c", "x").drop_collection("c", true);
    script.step(ScriptStep::Kill).put("a", 1).insert_batch("b", 20, 50).transaction("b+t2 a=x");
    script.flush("b").flush("a");
    script.configure("b", "revisions", true).put("b", 20).create("c", false).insert("c", "again");
    script
        .step(ScriptStep::WaitForBackgroundWork)
        .put("a", 1)
        .drop_collection("a", false)
        .insert("b", "last");
    script
        .step(ScriptStep::Reopen)
        .create("a", false)
        .insert("a", "fresh")
        .step(ScriptStep::RunBackground);
}

fn without_sync(script: &mut ScriptBuilder) {
    script.create("a", true).insert_each("a", 0, 10).create("b", false).insert_batch("b", 0, 9);
    script.seal("a").insert_each("a", 10, 20).transaction("b+t1 a=x").put("a", 3);
    script.insert_each("b", 9, 14).seal("b");
    script
        .put("a", 3)
        .insert_batch("a", 30, 50)
        .step(ScriptStep::Kill)
        .put("a", 4)
        .step(ScriptStep::MakeRestartPoint);
    script.insert_each("b", 20, 26).drop_collection("a", false).insert("b", "end");
}
