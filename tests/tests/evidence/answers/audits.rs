//! Logs with true statements, and with the false ones that only an audit can find.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::internals::maps::audit::{MapAudit, MapAuditResult};
use blockdb::proof::answer::{
    Amount, Definition, Form, LogFacts, ProvenQuery, Statement, ValueKinds,
};
use blockdb::proof::{Erasure, LeafKind, Signer, VerifierKeys};
use blockdb::{AnswerOptions, Auditor, Code, Timestamp, Value, doc};
use serde_json::json;

use super::forge::{Entries, Forge};

pub fn definitions() -> [Definition; 2] {
    [Definition::default(), Definition::new(&["customer"], Some("amount")).unwrap()]
}

/// A log with six records and a revision of the first one, at the positions 1 to 7.
fn small() -> Forge {
    let mut forge = Forge::new(1);
    for n in 0..7 {
        forge.put(&format!("k{}", n % 6), doc! { "customer": n % 3, "amount": n + 1 });
    }
    forge
}

/// Adds a statement whose map `map` has the entries that `edit` leaves.
fn lie(forge: &mut Forge, map: usize, edit: impl FnOnce(&mut Entries)) {
    let mut runs = definitions().map(|definition| forge.runs(&definition, &[]));
    runs[map][0] = forge.forged(&runs[map][0], edit);
    forge.state_with(runs.into(), |_| {});
}

fn misstate(forge: &mut Forge, edit: impl FnOnce(&mut Statement)) {
    let runs = definitions().map(|definition| forge.runs(&definition, &[]));
    forge.state_with(runs.into(), edit);
}

fn tell(forge: &mut Forge) {
    forge.state(&definitions(), &[]);
}

/// Values at the edges of the encodings, in runs of 2, 16 and 17 entries.
fn edges(forge: &mut Forge) {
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
    *forge = Forge::new(1);
    for n in 0..29 {
        forge.put(
            &format!("k\0{n}"),
            doc! { "v": values[n % 14].clone(), "o": { "amount": amounts[n % 5].clone() } },
        );
    }
    let of = |fields: &[&str]| Definition::new(fields, Some("o.amount")).unwrap();
    forge.state(
        &[Definition::default(), of(&["v"]), of(&["$number(v)", "$time(v)", "$actor"])],
        &[1, 15, 30],
    );
}

/// Texts that are amounts or times, and texts that only look so. Statements depend on this difference, so it must never change.
fn spellings(forge: &mut Forge) {
    let amounts = "5|+5|-05.50|.5|5.|1e+3|1E-03|1e3|1e+0003| 5|5 |1,5|1_000|0x10|NaN|-|\u{665}|99999999|100000000|9999999999|10000000000";
    let clocks = "T12:00:00Z|t12:00z| 12:00:00 UTC|T12:00:00GMT|T12:00:00,5+01|T12:00:00.123456789-0130|T12:00 +01:00 CET|\
                  T12:00:00+01:00[Europe/Paris]|T12:00:00||T12Z|T24:00:00Z|T23:59:60Z|T12:00:00+24:00|T12:00:00 CET|T12:00:00.Z|T1200Z";
    let times = clocks.split('|').map(|clock| format!("2026-01-02{clock}"));
    let days =
        ["2026-02-29", "2028-02-29", "2026-1-2", "20260102"].map(|day| format!("{day}T12:00:00Z"));
    *forge = Forge::new(1);
    for (n, text) in amounts.split('|').map(str::to_owned).chain(times).chain(days).enumerate() {
        forge.put(&format!("k{n}"), doc! { "v": text });
    }
    forge.state(&[Definition::new(&["$number(v)", "$time(v)"], None).unwrap()], &[]);
}

fn personal(forge: &mut Forge, erased: &[u64]) {
    *forge = Forge::new(1);
    forge.has_personal_keys = true;
    for key in ["ada", "bob", "ada"] {
        forge.put(key, doc! { "customer": 1, "amount": 1 });
    }
    forge.erase(erased);
    tell(forge);
}

/// Two records expire, and one is erased. The facts count `records`, up to the time of the expired ones plus `later_us`.
fn expire(forge: &mut Forge, records: u64, later_us: i64) {
    let positions = [2, 3].into_iter().collect();
    let reason = "older than 30 days".to_owned();
    let erasure = Erasure { positions, records: 2, keys: 0, reason };
    let seq = forge.add(LeafKind::Erasure, &erasure.to_document().unwrap());
    forge.erasures.add(seq, &erasure);
    forge.erase(&[4]);
    let until = Timestamp::from_micros(forge.ledger.read(3).unwrap().unwrap().time_us + later_us);
    let facts = LogFacts { expired: Some((records, until)), ..LogFacts::default() };
    forge.add(LeafKind::Settings, &facts.to_document().unwrap());
    tell(forge);
}

/// The name of a log, the findings about its statements, and what is added to the small log.
type Log = (&'static str, &'static [&'static str], fn(&mut Forge));

const WRONG: &[&str] = &["wrong"];

const LOGS: &[Log] = &[
    ("edges", &["right"], edges),
    ("spellings", &["right"], spellings),
    ("erased records", &["right"], |it| (it.erase(&[1, 3]), tell(it)).1),
    ("an erased newest revision", &["right"], |it| (it.erase(&[7]), tell(it)).1),
    ("personal keys", &["right"], |it| personal(it, &[1, 3])),
    ("28 an omitted key", WRONG, |it| lie(it, 0, |all| drop(all.remove(3)))),
    ("28 an omitted ending", WRONG, |it| {
        lie(it, 1, |all| all.retain(|entry| entry.1.replaced_by == 0))
    }),
    ("28 a repeated entry", WRONG, |it| lie(it, 1, |all| all.insert(0, all[0].clone()))),
    ("28 an added entry", WRONG, |it| {
        lie(it, 0, |all| {
            all.push((
                b"\x20z\0".to_vec(),
                blockdb::internals::maps::MapEntryMeta { chain_hash: [0; 32], ..all[0].1 },
            ))
        })
    }),
    ("28 a record that cannot be in the map", WRONG, |it| {
        it.put("k9", doc! { "tags": ["a"] });
        misstate(it, |statement| {
            statement.maps[1].definition = Definition::new(&["tags"], None).unwrap()
        })
    }),
    ("29 an unsorted run", WRONG, |it| lie(it, 0, |all| all.swap(2, 5))),
    ("30 a wrong amount", WRONG, |it| {
        lie(it, 1, |all| all[0].1.amount = Amount { digits: 7, power: 30 })
    }),
    ("30 wrong kinds", WRONG, |it| {
        misstate(it, |statement| statement.maps[1].kinds[0] = ValueKinds(ValueKinds::TEXT))
    }),
    ("31 the ending of another key", WRONG, |it| {
        it.put("k9", doc! {});
        it.open.last_mut().unwrap().prev_seq = Some(2);
        tell(it);
    }),
    ("31 two endings of one record", WRONG, |it| {
        it.put("k0", doc! {});
        it.open.last_mut().unwrap().prev_seq = Some(1);
        tell(it);
    }),
    ("31 a personal key without its earlier revision", WRONG, |it| personal(it, &[3])),
    ("32 a record that is left out like an erased one", WRONG, |it| {
        lie(it, 1, |all| all.retain(|entry| entry.1.seq != 2))
    }),
    ("32 a missing document without an erasure", WRONG, |it| {
        tell(it);
        it.withhold(2);
    }),
    ("32 a wrong number of erased records", WRONG, |it| {
        (it.erase(&[2]), misstate(it, |statement| statement.erased = 0)).1
    }),
    ("32 an erasure that names more records than it counts", WRONG, |it| {
        it.erase_counting(&[2, 3], 1);
        tell(it);
    }),
    ("32 an erasure of an erasure", WRONG, |it| {
        let first = it.erase(&[2]);
        it.erase(&[first]);
        tell(it);
    }),
    ("33 a false statement between two true ones", &["right", "wrong", "right"], |it| {
        tell(it);
        lie(it, 0, |all| drop(all.pop()));
        tell(it);
    }),
    ("33 an end before that of an earlier statement", &["right", "wrong"], |it| {
        let early = it.runs(&definitions()[0], &[]);
        it.put("k9", doc! {});
        tell(it);
        it.state_with(vec![early], |_| {});
    }),
    ("34 a withheld statement", WRONG, |it| {
        let seq = it.state(&definitions(), &[]).seq;
        it.erase(&[seq]);
    }),
    (
        "35 a false statement, and an erasure that prevents its check",
        &["unchecked", "right"],
        |it| {
            lie(it, 1, |all| all.retain(|entry| entry.1.seq != 2));
            it.erase(&[3]);
            tell(it);
        },
    ),
    ("35 an erasure does not hide a false map of the keys", WRONG, |it| {
        lie(it, 0, |all| drop(all.pop()));
        it.erase(&[3]);
    }),
    ("facts that count the expired records", &["right"], |it| expire(it, 2, 0)),
    ("facts that count another erasure as expiry", WRONG, |it| expire(it, 3, 0)),
    ("facts with too early an end of expiry", WRONG, |it| expire(it, 2, -1)),
];

/// The result for a whole statement.
fn word(finding: &MapAuditResult) -> Option<&'static str> {
    match finding {
        MapAuditResult::Valid(audited) => audited.map.is_none().then_some("right"),
        MapAuditResult::Invalid(..) => Some("wrong"),
        MapAuditResult::Unchecked(..) => Some("unchecked"),
    }
}

/// One round of an audit that continues.
fn round(forge: &Forge) -> Vec<MapAuditResult> {
    let folder = forge.scratch();
    let mut audit = MapAudit::resume(&forge.ledger, &folder, &|| Ok(())).unwrap();
    let findings = audit.run(&|_| true).unwrap();
    audit.save_progress().map(|()| findings).unwrap()
}

#[test]
fn the_audit_reports_every_false_statement() {
    let vectors = LOGS.iter().map(|(name, expected, write)| {
        let mut forge = small();
        write(&mut forge);
        let findings =
            MapAudit::new(&forge.ledger, &forge.scratch(), &|| Ok(())).run(&|_| true).unwrap();
        assert_eq!(
            findings.iter().filter_map(word).collect::<Vec<_>>(),
            *expected,
            "{name}: {findings:?}"
        );
        assert_eq!(round(&forge), findings, "{name}");
        let leaves = forge.show(&Vec::from_iter(0..forge.size())).0.into_iter().map(|shown| {
            let opening = shown.opening.into_iter().flat_map(|it| [it.salt.to_vec(), it.body]);
            [shown.leaf]
                .into_iter()
                .chain(opening)
                .map(|bytes| STANDARD.encode(bytes))
                .collect::<Vec<_>>()
        });
        json!({ "name": name, "leaves": leaves.collect::<Vec<_>>(), "findings": expected })
    });
    super::compare_file("map.jsonl", vectors);
}

#[test]
fn an_audit_that_continues_needs_no_erased_record_again_and_remembers_what_was_replaced() {
    let (mut forge, words) =
        (small(), |forge: &Forge| round(forge).iter().filter_map(word).collect::<Vec<_>>());
    tell(&mut forge);
    assert_eq!(words(&forge), ["right"]);
    forge.put("k7", doc! { "customer": 5 });
    tell(&mut forge);
    forge.erase(&[2]);
    assert_eq!((words(&forge), words(&forge)), (vec!["right"], vec![]));
    tell(&mut forge);
    forge.put("k0", doc! {});
    forge.open.last_mut().unwrap().prev_seq = Some(1);
    tell(&mut forge);
    assert_eq!(words(&forge), ["right", "wrong"]);
    tell(&mut forge);
    assert_eq!(words(&forge), ["wrong"]);
}

#[test]
fn the_signature_of_an_auditor_holds_only_for_its_statement_and_its_log() {
    let mut forge = small();
    let mut fork = small();
    fork.open[2].prev_seq = Some(1);
    let first = forge.state(&definitions(), &[]);
    let [MapAuditResult::Valid(audited)] = round(&forge)[..] else {
        panic!("the statement is right")
    };
    let second = forge.state(&definitions(), &[]);
    let auditor = &forge.signers.older;
    let other = &forge.signers.log;
    let audits = format!("torn{}", audited.sign(auditor).unwrap()).replace('\n', "\r\n");
    let keys = VerifierKeys::parse(&forge.signers.file()).unwrap();
    let check = |forge: &Forge, stated, signer: &dyn Signer| {
        let question =
            ProvenQuery { filter: doc! { "$key": "k1" }, form: Form::Records, as_of_seq: None };
        let key = signer.verifier().to_string();
        let options = AnswerOptions {
            auditor: Some(Auditor { key: &key, audits: &audits }),
            ..Default::default()
        };
        let checked =
            blockdb::check_answer(&forge.answer(stated, 0, &question, 9).encode(), &keys, options);
        checked.map(|it| it.auditor).map_err(|error| error.code())
    };
    assert_eq!(check(&forge, &first, auditor), Ok(Some(auditor.name().to_owned())));
    assert_eq!(check(&forge, &second, auditor), Err(Code::Unverified));
    assert_eq!(check(&forge, &first, other), Err(Code::Unverified));
    // The same leaf at the same position, after other leaves.
    fork.seal();
    let mut copied = fork.state_with(first.runs.clone(), |_| {});
    copied.runs.truncate(1);
    assert_eq!(fork.show(&[first.seq]).0, forge.show(&[first.seq]).0);
    assert_eq!(check(&fork, &copied, auditor), Err(Code::Unverified));
}
