//! Tests of the protocol between logs and witnesses (C2SP tlog-witness): the request, the decision with its status,
//! and the cosignatures.

use super::fixture::{self, test_key_seed};
use super::{
    DATABASE_NAME, ORDERS_ORIGIN, TestLog, is_integrity_violation, shop_log_key, shop_verifier_keys,
};
use crate::proof::keys::sign_as_log;
use crate::proof::text_encoding::to_base64;
use crate::proof::witness::{parse_cosignature_reply, parse_size_reply};
use crate::proof::*;

/// The example in the section "add-checkpoint" of C2SP tlog-witness v1.0.0.
const EXAMPLE_REQUEST: &str = "old 20852014\n\
    PlRNCrwHpqhGrupue0L7gxbjbMiKA9temvuZZDDpkaw=\n\
    jrJZDmY8Y7SyJE0MWLpLozkIVMSMZcD5kvuKxPC3swk=\n\
    5+pKlUdi2LeF/BcMHBn+Ku6yhPGNCswZZD1X/6QgPd8=\n\
    /6WVhPs2CwSsb5rYBH5cjHV/wSmA79abXAwhXw3Kj/0=\n\
    \n\
    example.com/behind-the-sofa\n\
    20852163\n\
    CsUYapGGPo4dkMgIAUqom/Xajj7h2fB2MPA3j2jxq2I=\n\
    \n\
    \u{2014} example.com/behind-the-sofa Az3grlgtzPICa5OS8npVmf1Myq/5IZniMp+ZJurmRDeOoRDe4URYN7u5/Zhcyv2q1gGzGku9nTo+zyWE+xeMcTOAYQ8=\n\
    \u{2014} example.com/behind-the-sofa opLqBQsREYCgu6xQkYQwJr9fo45a62DN9EdmHXnZdXNqlcVGlCum2Wks+49/V6267UEjw6QUXTS5Rovnzv++qbSzm9Q=\n";

fn add_checkpoint_request(log: &TestLog, old_size: u64, size: u64) -> AddCheckpoint {
    let path = match old_size {
        0 => Vec::new(),
        old_size if old_size == size => Vec::new(),
        old_size => consistency_path(log, old_size, size).unwrap(),
    };
    AddCheckpoint { old_size, path, note: log.signed_note(size) }
}

/// The response of a witness that knows the database and has cosigned `last_cosigned`: the status, and the size in the body.
fn submit(request: &AddCheckpoint, last_cosigned: Option<&Checkpoint>) -> (u16, Option<u64>) {
    let log_keys_for = |origin: &str| shop_verifier_keys().log_keys_for(origin);
    let parse_result = Submission::read(&request.to_string(), log_keys_for);
    match parse_result.and_then(|submission| submission.check(last_cosigned)) {
        Ok(()) => (200, None),
        Err(refusal) => (refusal.status(), parse_size_reply(&refusal.to_string()).ok()),
    }
}

#[test]
fn the_request_in_the_specification_is_read_and_written_unchanged() {
    let request = AddCheckpoint::parse(EXAMPLE_REQUEST).unwrap();
    assert_eq!((request.old_size, request.path.len()), (20_852_014, 4));
    let checkpoint = Checkpoint::parse_text(Note::parse(&request.note).unwrap().text()).unwrap();
    assert_eq!(checkpoint.size, 20_852_163);
    assert_eq!(request.to_string(), EXAMPLE_REQUEST);
}

#[test]
fn a_malformed_request_has_the_status_400() {
    let hash = format!("{}\n", to_base64(&[7; 32]));
    let longest = EXAMPLE_REQUEST.replacen('\n', &format!("\n{}", hash.repeat(59)), 1);
    assert_eq!(AddCheckpoint::parse(&longest).unwrap().path.len(), 63);
    for (case_name, malformed_request) in [
        ("nothing", String::new()),
        ("no size", EXAMPLE_REQUEST.replacen("old 20852014", "old", 1)),
        ("a leading zero", EXAMPLE_REQUEST.replacen("old 2", "old 02", 1)),
        ("another word", EXAMPLE_REQUEST.replacen("old", "new", 1)),
        ("half a hash", EXAMPLE_REQUEST.replacen("PlRNCrwHpqhGrupue0L7", "", 1)),
        ("64 hashes", longest.replacen('\n', &format!("\n{hash}"), 1)),
        ("no checkpoint", EXAMPLE_REQUEST.split("\n\n").next().unwrap().to_owned()),
        ("no signature", EXAMPLE_REQUEST.split('\u{2014}').next().unwrap().to_owned()),
    ] {
        let refusal = Submission::read(&malformed_request, |_| Vec::new()).unwrap_err();
        assert_eq!(refusal.status(), 400, "{case_name}");
    }
}

#[test]
fn a_checkpoint_that_continues_the_last_one_is_accepted() {
    let log = TestLog::new(20);
    for last_size in 0..=20 {
        let last = (last_size > 0).then(|| log.checkpoint(last_size));
        for size in last_size.max(1)..=20 {
            let response = submit(&add_checkpoint_request(&log, last_size, size), last.as_ref());
            assert_eq!(response, (200, None), "{last_size} to {size}");
        }
    }
}

#[test]
fn each_refusal_has_the_status_of_the_specification() {
    let log = TestLog::new(20);
    let valid_request = |old_size| add_checkpoint_request(&TestLog::new(20), old_size, 9);
    let last = log.checkpoint(5);
    // Another log, and another key with the same name.
    let other = Checkpoint::new(fixture::ORIGIN, 9, log.checkpoint(9).root).unwrap();
    let other = other.sign(&[&fixture::log_key()]).unwrap().to_string();
    let untrusted = SigningKey::from_seed(DATABASE_NAME, KeyKind::Log, &test_key_seed(1)).unwrap();
    let untrusted = log.checkpoint(9).sign(&[&untrusted]).unwrap().to_string();
    let with_note = |note: String| AddCheckpoint { note, ..valid_request(5) };
    assert_eq!(submit(&with_note(other), Some(&last)), (404, None));
    assert_eq!(submit(&with_note(untrusted), Some(&last)), (403, None));
    let changed = valid_request(5).note.replacen("\n9\n", "\n8\n", 1);
    assert_eq!(submit(&with_note(changed), Some(&last)), (403, None), "the signature is invalid");

    assert_eq!(
        submit(&AddCheckpoint { old_size: 10, ..valid_request(5) }, Some(&last)),
        (400, None)
    );
    assert_eq!(submit(&valid_request(0), Some(&last)), (409, Some(5)));
    assert_eq!(submit(&valid_request(5), None), (409, Some(0)));
    assert_eq!(submit(&valid_request(4), Some(&last)), (409, Some(5)));

    let fork = Checkpoint { root: [1; 32], ..last.clone() };
    assert_eq!(submit(&valid_request(5), Some(&fork)), (422, None));
    assert_eq!(
        submit(&add_checkpoint_request(&log, 5, 5), Some(&fork)),
        (422, None),
        "two roots for one size"
    );
    let path = valid_request(5).path;
    assert_eq!(
        submit(&AddCheckpoint { path: path.clone(), ..valid_request(0) }, None),
        (422, None)
    );
    let shorter = path[1..].to_vec();
    assert_eq!(
        submit(&AddCheckpoint { path: shorter, ..valid_request(5) }, Some(&last)),
        (422, None)
    );
}

#[test]
fn an_empty_log_needs_the_root_of_the_empty_tree() {
    let signed_request = |root: Hash| {
        let text = format!("{ORDERS_ORIGIN}\n0\n{}\n", to_base64(&root));
        let mut note = Note::unsigned(&*text).unwrap();
        note.push(sign_as_log(&shop_log_key(), ORDERS_ORIGIN, &text).unwrap()).unwrap();
        AddCheckpoint { old_size: 0, path: Vec::new(), note: note.to_string() }
    };
    assert_eq!(submit(&signed_request(empty_root()), None), (200, None));
    assert_eq!(submit(&signed_request([1; 32]), None), (422, None));
}

#[test]
fn a_revoked_key_is_trusted_up_to_its_size() {
    let log = TestLog::new(9);
    let status = |revoked_after_size: u64| {
        let key = shop_log_key()
            .verifier()
            .for_origin(ORDERS_ORIGIN)
            .unwrap()
            .revoked_after(revoked_after_size);
        let parse_result =
            Submission::read(&add_checkpoint_request(&log, 0, 9).to_string(), |_| vec![key]);
        parse_result.map_or_else(|refusal| refusal.status(), |_| 200)
    };
    assert_eq!([status(9), status(8)], [200, 403]);
}

#[test]
fn a_witness_signs_with_both_of_its_keys() {
    let witness = WitnessKey::from_seed("witness.example/w1", &test_key_seed(0x20)).unwrap();
    let keys = witness.verifiers();
    assert_eq!(keys[0].to_string(), fixture::WITNESS_VERIFIER_KEY);
    assert_eq!(WitnessKey::parse(&witness.to_text()).unwrap().verifiers(), keys);
    assert!(WitnessKey::parse(&shop_log_key().to_text()).is_err());

    let checkpoint = TestLog::new(9).checkpoint(9);
    let lines = witness.cosign(&checkpoint.to_string(), 1_767_225_600).unwrap();
    let response_body = lines.clone().map(|line| format!("{line}\n")).concat();
    for (key, line) in keys.iter().zip(&lines) {
        assert_eq!(
            parse_cosignature_reply(&response_body, &checkpoint.to_string(), key).unwrap(),
            *line
        );
        let other = TestLog::new(9).checkpoint(8).to_string();
        assert!(is_integrity_violation(parse_cosignature_reply(&response_body, &other, key)));
    }
    let untrusted = WitnessKey::from_seed("witness.example/w1", &test_key_seed(0x21)).unwrap();
    assert!(is_integrity_violation(parse_cosignature_reply(
        &response_body,
        &checkpoint.to_string(),
        &untrusted.verifiers()[0]
    )));
    assert!(is_integrity_violation(parse_cosignature_reply("", &checkpoint.to_string(), &keys[0])));
    assert!(witness.cosign(&checkpoint.to_string(), 0).is_err(), "a time is needed");
}
