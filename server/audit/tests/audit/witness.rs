//! Databases without a server that ask witnesses over loopback connections.

use std::path::Path;

use blockdb::internals::host::Host;
use blockdb::{Code, Db, doc};
use blockdb_audit::cosigning::{WitnessAddress, ask_now, request_cosignatures};
use blockdb_audit::witness::{Witness, WitnessOptions, verifier_keys};
use blockdb_test_support::{ports, wait};
use tokio::runtime::Runtime;

/// A witness in the folder `dir`, which accepts the logs of `keys`.
fn start_witness(runtime: &Runtime, dir: &Path, name: &str, keys: &str) -> Witness {
    let logs = dir.join(format!("{name}.logs"));
    std::fs::write(&logs, keys).unwrap();
    let options = WitnessOptions {
        dir: dir.join(name),
        name: Some(name.to_owned()),
        logs: logs.to_str().unwrap().to_owned(),
        listen: ports::ANY_PORT_ADDRESS.to_owned(),
    };
    runtime.block_on(Witness::start(&options, &Host::real())).unwrap()
}

/// The setting for a witness: its URL and its Ed25519 key.
fn witness_setting(witness: &Witness) -> String {
    format!("http://{} {}", witness.address(), witness.verifier_keys()[0])
}

fn copy_folder(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let (from, to) = (entry.as_ref().unwrap().path(), to.join(entry.unwrap().file_name()));
        match from.is_dir() {
            true => copy_folder(&from, &to),
            false => assert!(std::fs::copy(&from, &to).is_ok()),
        }
    }
}

#[test]
fn other_languages_get_the_cosignatures_or_an_error_if_too_few_have_signed() {
    let dir = tempfile::tempdir().unwrap();
    let runtime = Runtime::new().unwrap();
    let db = Db::open(":memory:").unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let keys = db.verifier_key().unwrap();
    let running_witness = start_witness(&runtime, dir.path(), "w1.example", &keys);
    let unreachable_address = ports::reserve_address();
    let key = verifier_keys(&dir.path().join("w2.example"), Some("w2.example")).unwrap();
    let both_witnesses =
        [witness_setting(&running_witness), format!("http://{unreachable_address} {}", key[0])];
    let cosigned = ask_now(&events, &both_witnesses, "1 of 2").unwrap();
    assert_eq!(
        (&*cosigned.witnesses, &*cosigned.failures[0].0),
        (&["w1.example".into()][..], "w2.example")
    );
    assert_eq!(events.last_checkpoint().unwrap(), Some(cosigned.note));
    let error = ask_now(&events, &both_witnesses, "all").unwrap_err();
    assert_eq!(error.code(), Code::Unavailable);
    assert!(error.detail().contains("only 1 of 2 needed witnesses"), "{error}");
    let duplicate_witnesses =
        [witness_setting(&running_witness), witness_setting(&running_witness)];
    assert_eq!(
        ask_now(&events, &duplicate_witnesses, "all").unwrap_err().code(),
        Code::InvalidArgument
    );
}

#[test]
fn a_second_history_of_a_log_is_refused_and_both_notes_are_kept() {
    let dir = tempfile::tempdir().unwrap();
    let runtime = Runtime::new().unwrap();
    let path = dir.path().join("data");
    let copy_path = dir.path().join("copy");
    let db = Db::open(&path).unwrap();
    db.create_collection("events", Default::default()).unwrap();
    let keys = db.verifier_key().unwrap();
    db.close().unwrap();
    // The copy has the same signing keys, so both can write a history of the same log.
    copy_folder(&path, &copy_path);
    let witness = start_witness(&runtime, dir.path(), "w1.example", &keys);
    let address = WitnessAddress::parse(&witness_setting(&witness)).unwrap();
    let cosign = |path: &Path, number: i64| {
        let db = Db::open(path).unwrap();
        let events = db.collection("events");
        events.insert(("e-1", doc! { "n": number })).unwrap();
        request_cosignatures(&events, std::slice::from_ref(&address), 1, wait::TIMEOUT).unwrap()
    };
    assert_eq!(cosign(&path, 1).witnesses, ["w1.example"]);
    let refused = cosign(&copy_path, 2);
    assert_eq!(refused.failures[0].1.code(), Code::IntegrityViolation);
    let logs = std::fs::read_dir(dir.path().join("w1.example/logs")).unwrap();
    let evidence = logs.map(|entry| entry.unwrap().path());
    let evidence = evidence.filter(|path| path.to_str().unwrap().contains(".evidence-"));
    let evidence: Vec<_> = evidence.collect();
    let evidence_text = std::fs::read_to_string(&evidence[0]).unwrap();
    assert!(
        evidence.len() == 1 && evidence_text.contains(refused.note.lines().nth(2).unwrap()),
        "{evidence_text}"
    );
}
