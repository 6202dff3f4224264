//! Logs with true map commitments, and with the false ones that only an audit can find. A *map* is an index,
//! sorted by the fields of its `MapDefinition`, and consists of *runs*: sorted Merkle trees over ranges of
//! leaves. In the names of cases, an "ending" is an entry that cancels a replaced record, and a "statement"
//! is a map commitment.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::internals::maps::audit::{MapAudit, MapAuditResult};
use blockdb::proof::answer::{
    Amount, LogFacts, MapCommitment, MapDefinition, ProvenQuery, ResultForm, ValueKinds,
};
use blockdb::proof::{Erasure, LeafKind, Signer, VerifierKeys};
use blockdb::{AnswerOptions, Auditor, Code, Timestamp, Value, doc};
use serde_json::json;

use super::forged_log::{ForgedLog, RunEntries};

pub fn map_definitions() -> [MapDefinition; 2] {
    [MapDefinition::default(), MapDefinition::new(&["customer"], Some("amount")).unwrap()]
}

/// A log with six records and a revision of the first one, at the positions 1 to 7.
fn small_log() -> ForgedLog {
    let mut log = ForgedLog::new(1);
    for n in 0..7 {
        log.put(&format!("k{}", n % 6), doc! { "customer": n % 3, "amount": n + 1 });
    }
    log
}

/// Adds a map commitment in which `edit` has changed the entries of the map with the index `map_index`.
fn commit_forged_entries(
    log: &mut ForgedLog,
    map_index: usize,
    edit: impl FnOnce(&mut RunEntries),
) {
    let mut runs = map_definitions().map(|definition| log.build_runs(&definition, &[]));
    runs[map_index][0] = log.forge_run(&runs[map_index][0], edit);
    log.commit_runs(runs.into(), |_| {});
}

fn commit_forged_commitment(log: &mut ForgedLog, edit: impl FnOnce(&mut MapCommitment)) {
    let runs = map_definitions().map(|definition| log.build_runs(&definition, &[]));
    log.commit_runs(runs.into(), edit);
}

fn commit_true_maps(log: &mut ForgedLog) {
    log.commit_maps(&map_definitions(), &[]);
}

/// Values at the edges of the encodings, in runs of 2, 16 and 17 entries.
fn build_edge_value_log(log: &mut ForgedLog) {
    let object = doc! { "v": { "b": 1, "aa": null } }.get("v").unwrap().unwrap();
    let values: [Value; 14] = [
        (-0.0).into(),
        0.into(),
        ((1_i64 << 53) + 1).into(),
        i64::MIN.into(),
        1.5.into(),
        "a\0\u{1}b".into(),
        "12.50".into(),
        "2026-01-01T00:00:00Z".into(),
        Value::Binary(vec![0, 1, 255]),
        Timestamp::from_micros(-1).into(),
        true.into(),
        Value::Null,
        1_795_496_400.into(),
        object,
    ];
    let amounts: [Value; 5] =
        [i64::MAX.into(), i64::MAX.into(), 0.1.into(), "-1e-30".into(), Value::Null];
    *log = ForgedLog::new(1);
    for n in 0..29 {
        log.put(
            &format!("k\0{n}"),
            doc! { "v": values[n % 14].clone(), "o": { "amount": amounts[n % 5].clone() } },
        );
    }
    let definition_for = |fields: &[&str]| MapDefinition::new(fields, Some("o.amount")).unwrap();
    log.commit_maps(
        &[
            MapDefinition::default(),
            definition_for(&["v"]),
            definition_for(&["$number(v)", "$time(v)", "$actor"]),
        ],
        &[1, 15, 30],
    );
}

/// Texts that are amounts or times, and texts that only look so. Statements depend on this difference, so it must never change.
fn build_spellings_log(log: &mut ForgedLog) {
    let amounts = "5|+5|-05.50|.5|5.|1e+3|1E-03|1e3|1e+0003| 5|5 |1,5|1_000|0x10|NaN|-|\u{665}|99999999|100000000|9999999999|10000000000";
    let time_suffixes = "T12:00:00Z|t12:00z| 12:00:00 UTC|T12:00:00GMT|T12:00:00,5+01|T12:00:00.123456789-0130|T12:00 +01:00 CET|\
                  T12:00:00+01:00[Europe/Paris]|T12:00:00||T12Z|T24:00:00Z|T23:59:60Z|T12:00:00+24:00|T12:00:00 CET|T12:00:00.Z|T1200Z";
    let times = time_suffixes.split('|').map(|clock| format!("2026-01-02{clock}"));
    let days =
        ["2026-02-29", "2028-02-29", "2026-1-2", "20260102"].map(|day| format!("{day}T12:00:00Z"));
    *log = ForgedLog::new(1);
    for (n, text) in amounts.split('|').map(str::to_owned).chain(times).chain(days).enumerate() {
        log.put(&format!("k{n}"), doc! { "v": text });
    }
    log.commit_maps(&[MapDefinition::new(&["$number(v)", "$time(v)"], None).unwrap()], &[]);
}

fn build_personal_key_log(log: &mut ForgedLog, erased: &[u64]) {
    *log = ForgedLog::new(1);
    log.has_personal_keys = true;
    for key in ["ada", "bob", "ada"] {
        log.put(key, doc! { "customer": 1, "amount": 1 });
    }
    log.erase(erased);
    commit_true_maps(log);
}

/// Two records expire, and one is erased. A `LogFacts` leaf then claims that `claimed_expired_count` records have expired,
/// none of them committed after the time of the expired ones plus `time_offset_us`.
fn expire_and_commit(log: &mut ForgedLog, claimed_expired_count: u64, time_offset_us: i64) {
    let positions = [2, 3].into_iter().collect();
    let reason = "older than 30 days".to_owned();
    let erasure = Erasure { positions, records: 2, keys: 0, reason };
    let seq = log.add_leaf(LeafKind::Erasure, &erasure.to_document().unwrap());
    log.erasures.add(seq, &erasure);
    log.erase(&[4]);
    let until =
        Timestamp::from_micros(log.ledger.read(3).unwrap().unwrap().time_us + time_offset_us);
    let facts = LogFacts { expired: Some((claimed_expired_count, until)), ..LogFacts::default() };
    log.add_leaf(LeafKind::Settings, &facts.to_document().unwrap());
    commit_true_maps(log);
}

/// The name of a log, the audit verdicts on its map commitments, and what is added to the small log.
type AuditCase = (&'static str, &'static [&'static str], fn(&mut ForgedLog));

const EXPECT_WRONG: &[&str] = &["wrong"];

const AUDIT_CASES: &[AuditCase] = &[
    ("edges", &["right"], build_edge_value_log),
    ("spellings", &["right"], build_spellings_log),
    ("erased records", &["right"], |it| (it.erase(&[1, 3]), commit_true_maps(it)).1),
    ("an erased newest revision", &["right"], |it| (it.erase(&[7]), commit_true_maps(it)).1),
    ("personal keys", &["right"], |it| build_personal_key_log(it, &[1, 3])),
    ("28 an omitted key", EXPECT_WRONG, |it| {
        commit_forged_entries(it, 0, |entries| drop(entries.remove(3)))
    }),
    ("28 an omitted ending", EXPECT_WRONG, |it| {
        commit_forged_entries(it, 1, |entries| entries.retain(|entry| entry.1.replaced_by == 0))
    }),
    ("28 a repeated entry", EXPECT_WRONG, |it| {
        commit_forged_entries(it, 1, |entries| entries.insert(0, entries[0].clone()))
    }),
    ("28 an added entry", EXPECT_WRONG, |it| {
        commit_forged_entries(it, 0, |entries| {
            entries.push((
                b"\x20z\0".to_vec(),
                blockdb::internals::maps::MapEntryMeta { chain_hash: [0; 32], ..entries[0].1 },
            ))
        })
    }),
    ("28 a record that cannot be in the map", EXPECT_WRONG, |it| {
        it.put("k9", doc! { "tags": ["a"] });
        commit_forged_commitment(it, |commitment| {
            commitment.maps[1].definition = MapDefinition::new(&["tags"], None).unwrap()
        })
    }),
    ("29 an unsorted run", EXPECT_WRONG, |it| {
        commit_forged_entries(it, 0, |entries| entries.swap(2, 5))
    }),
    ("30 a wrong amount", EXPECT_WRONG, |it| {
        commit_forged_entries(it, 1, |entries| {
            entries[0].1.amount = Amount { digits: 7, power: 30 }
        })
    }),
    ("30 wrong kinds", EXPECT_WRONG, |it| {
        commit_forged_commitment(it, |commitment| {
            commitment.maps[1].kinds[0] = ValueKinds(ValueKinds::TEXT)
        })
    }),
    ("31 the ending of another key", EXPECT_WRONG, |it| {
        it.put("k9", doc! {});
        it.open_block.last_mut().unwrap().prev_seq = Some(2);
        commit_true_maps(it);
    }),
    ("31 two endings of one record", EXPECT_WRONG, |it| {
        it.put("k0", doc! {});
        it.open_block.last_mut().unwrap().prev_seq = Some(1);
        commit_true_maps(it);
    }),
    ("31 a personal key without its earlier revision", EXPECT_WRONG, |it| {
        build_personal_key_log(it, &[3])
    }),
    ("32 a record that is left out like an erased one", EXPECT_WRONG, |it| {
        commit_forged_entries(it, 1, |entries| entries.retain(|entry| entry.1.seq != 2))
    }),
    ("32 a missing document without an erasure", EXPECT_WRONG, |it| {
        commit_true_maps(it);
        it.withhold_document(2);
    }),
    ("32 a wrong number of erased records", EXPECT_WRONG, |it| {
        (it.erase(&[2]), commit_forged_commitment(it, |commitment| commitment.erased = 0)).1
    }),
    ("32 an erasure that names more records than it counts", EXPECT_WRONG, |it| {
        it.erase_with_count(&[2, 3], 1);
        commit_true_maps(it);
    }),
    ("32 an erasure of an erasure", EXPECT_WRONG, |it| {
        let first = it.erase(&[2]);
        it.erase(&[first]);
        commit_true_maps(it);
    }),
    ("33 a false statement between two true ones", &["right", "wrong", "right"], |it| {
        commit_true_maps(it);
        commit_forged_entries(it, 0, |entries| drop(entries.pop()));
        commit_true_maps(it);
    }),
    ("33 an end before that of an earlier statement", &["right", "wrong"], |it| {
        let early = it.build_runs(&map_definitions()[0], &[]);
        it.put("k9", doc! {});
        commit_true_maps(it);
        it.commit_runs(vec![early], |_| {});
    }),
    ("34 a withheld statement", EXPECT_WRONG, |it| {
        let seq = it.commit_maps(&map_definitions(), &[]).seq;
        it.erase(&[seq]);
    }),
    (
        "35 a false statement, and an erasure that prevents its check",
        &["unchecked", "right"],
        |it| {
            commit_forged_entries(it, 1, |entries| entries.retain(|entry| entry.1.seq != 2));
            it.erase(&[3]);
            commit_true_maps(it);
        },
    ),
    ("35 an erasure does not hide a false map of the keys", EXPECT_WRONG, |it| {
        commit_forged_entries(it, 0, |entries| drop(entries.pop()));
        it.erase(&[3]);
    }),
    ("facts that count the expired records", &["right"], |it| expire_and_commit(it, 2, 0)),
    ("facts that count another erasure as expiry", EXPECT_WRONG, |it| expire_and_commit(it, 3, 0)),
    ("facts with too early an end of expiry", EXPECT_WRONG, |it| expire_and_commit(it, 2, -1)),
];

/// Returns the verdict on a whole map commitment, as the vector files spell it.
fn verdict_name(finding: &MapAuditResult) -> Option<&'static str> {
    match finding {
        MapAuditResult::Valid(audited) => audited.map.is_none().then_some("right"),
        MapAuditResult::Invalid(..) => Some("wrong"),
        MapAuditResult::Unchecked(..) => Some("unchecked"),
    }
}

/// Resumes the audit, runs one round and saves its progress.
fn run_audit_round(log: &ForgedLog) -> Vec<MapAuditResult> {
    let folder = log.audit_folder();
    let mut audit = MapAudit::resume(&log.ledger, &folder, &|| Ok(())).unwrap();
    let findings = audit.run(&|_| true).unwrap();
    audit.save_progress().map(|()| findings).unwrap()
}

#[test]
fn the_audit_reports_every_false_map_commitment() {
    let vectors = AUDIT_CASES.iter().map(|(name, expected, build_log)| {
        let mut log = small_log();
        build_log(&mut log);
        let findings =
            MapAudit::new(&log.ledger, &log.audit_folder(), &|| Ok(())).run(&|_| true).unwrap();
        assert_eq!(
            findings.iter().filter_map(verdict_name).collect::<Vec<_>>(),
            *expected,
            "{name}: {findings:?}"
        );
        assert_eq!(run_audit_round(&log), findings, "{name}");
        let leaves = log.leaves_with_proof(&Vec::from_iter(0..log.size())).0.into_iter().map(
            |proven_leaf| {
                // The opening of a leaf is its salt and its body.
                let opening =
                    proven_leaf.opening.into_iter().flat_map(|it| [it.salt.to_vec(), it.body]);
                [proven_leaf.leaf]
                    .into_iter()
                    .chain(opening)
                    .map(|bytes| STANDARD.encode(bytes))
                    .collect::<Vec<_>>()
            },
        );
        json!({ "name": name, "leaves": leaves.collect::<Vec<_>>(), "findings": expected })
    });
    super::compare_vector_file("map.jsonl", vectors);
}

#[test]
fn an_audit_that_continues_needs_no_erased_record_again_and_remembers_what_was_replaced() {
    let (mut log, verdicts) = (small_log(), |log: &ForgedLog| {
        run_audit_round(log).iter().filter_map(verdict_name).collect::<Vec<_>>()
    });
    commit_true_maps(&mut log);
    assert_eq!(verdicts(&log), ["right"]);
    log.put("k7", doc! { "customer": 5 });
    commit_true_maps(&mut log);
    log.erase(&[2]);
    assert_eq!((verdicts(&log), verdicts(&log)), (vec!["right"], vec![]));
    commit_true_maps(&mut log);
    log.put("k0", doc! {});
    log.open_block.last_mut().unwrap().prev_seq = Some(1);
    commit_true_maps(&mut log);
    assert_eq!(verdicts(&log), ["right", "wrong"]);
    commit_true_maps(&mut log);
    assert_eq!(verdicts(&log), ["wrong"]);
}

#[test]
fn the_signature_of_an_auditor_holds_only_for_its_map_commitment_and_its_log() {
    let mut genuine_log = small_log();
    let mut fork = small_log();
    fork.open_block[2].prev_seq = Some(1);
    let first = genuine_log.commit_maps(&map_definitions(), &[]);
    let [MapAuditResult::Valid(audited)] = run_audit_round(&genuine_log)[..] else {
        panic!("the statement is right")
    };
    let second = genuine_log.commit_maps(&map_definitions(), &[]);
    let auditor = &genuine_log.signers.previous_log_key;
    let other_signer = &genuine_log.signers.log_key;
    let signed_audits = format!("torn{}", audited.sign(auditor).unwrap()).replace('\n', "\r\n");
    let keys = VerifierKeys::parse(&genuine_log.signers.verifier_key_file()).unwrap();
    let check = |log: &ForgedLog, committed, signer: &dyn Signer| {
        let query = ProvenQuery {
            filter: doc! { "$key": "k1" },
            form: ResultForm::Records,
            as_of_seq: None,
        };
        let key = signer.verifier().to_string();
        let options = AnswerOptions {
            auditor: Some(Auditor { key: &key, audits: &signed_audits }),
            ..Default::default()
        };
        let checked = blockdb::check_answer(
            &log.honest_proof(committed, 0, &query, 9).encode(),
            &keys,
            options,
        );
        checked.map(|it| it.auditor).map_err(|error| error.code())
    };
    assert_eq!(check(&genuine_log, &first, auditor), Ok(Some(auditor.name().to_owned())));
    assert_eq!(check(&genuine_log, &second, auditor), Err(Code::Unverified));
    assert_eq!(check(&genuine_log, &first, other_signer), Err(Code::Unverified));
    // The same leaf at the same position, after other leaves.
    fork.seal();
    let mut copied = fork.commit_runs(first.runs.clone(), |_| {});
    copied.runs.truncate(1);
    assert_eq!(
        fork.leaves_with_proof(&[first.seq]).0,
        genuine_log.leaves_with_proof(&[first.seq]).0
    );
    assert_eq!(check(&fork, &copied, auditor), Err(Code::Unverified));
}
