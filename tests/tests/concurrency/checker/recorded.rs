//! Histories from the recorder: of threads on a store that isolates transactions, and of clients on one that does not.

use std::collections::BTreeMap;
use std::sync::Mutex;

use blockdb_tests::history::AnomalyKind::{G1a, G2, MissedOwnWrite, P4, UnwrittenValue};
use blockdb_tests::history::{
    AnomalyKind, AnomalyReport, HistoryOp, HistoryRecorder, RecordedRead, TxnHistory, TxnRecording,
};

use super::SplitMix64;

/// The part of a document that predicates test.
#[derive(Clone, Debug)]
struct Document {
    /// A unique number, which identifies the write of this document.
    token: i64,
    group: u64,
}

#[derive(Clone, Default)]
struct Store {
    /// All revisions of each key.
    records: BTreeMap<String, Vec<Document>>,
    lists: BTreeMap<String, Vec<i64>>,
}

impl Store {
    fn read_newest(&self, key: &str) -> RecordedRead {
        let revisions = self.records.get(key).map_or(&[][..], Vec::as_slice);
        let newest = revisions.last().map(|document| document.token);
        RecordedRead { revision: revisions.len() as u64, token: newest }
    }

    fn records_in_group(&self, group: u64) -> Vec<(String, RecordedRead)> {
        let newest = self.records.iter().filter_map(|(key, all)| Some((key, all.last()?)));
        let selected = newest.filter(|(_, document)| document.group == group);
        selected.map(|(key, _)| (key.clone(), self.read_newest(key))).collect()
    }
}

/// Runs one transaction under the lock of the store. Some transactions are rolled back or get no answer.
fn transact(
    store: &Mutex<Store>,
    recorder: &HistoryRecorder<Document>,
    client_id: u64,
    rng: &mut SplitMix64,
) {
    let mut recording = recorder.begin(client_id);
    let mut store = store.lock().expect("no thread fails");
    let before = store.clone();
    let mut revisions = Vec::new();
    for _ in 0..1 + rng.below(4) {
        let key = format!("k{}", rng.below(6));
        match rng.below(5) {
            0 => recording.read("records", &key, store.read_newest(&key)),
            1 => {
                let document = Document { token: recorder.new_token(), group: rng.below(3) as u64 };
                recording.write("records", &key, document.token, document.clone());
                store.records.entry(key.clone()).or_default().push(document);
                revisions.push(store.read_newest(&key).revision);
            }
            2 => {
                let group = rng.below(3) as u64;
                let found = store.records_in_group(group);
                let description = format!("group = {group}");
                recording.read_where("records", &description, found, move |_, d| d.group == group);
            }
            3 => {
                let keys = store.records.keys().filter(|key| ("k1".."k4").contains(&key.as_str()));
                let found = keys.map(|key| (key.clone(), store.read_newest(key))).collect();
                recording.scan("records", "k1".."k4", found);
            }
            _ => {
                let element = recorder.new_token();
                let list = store.lists.entry(key.clone()).or_default();
                recording.read_list("lists", &key, list);
                recording.append("lists", &key, element);
                list.push(element);
            }
        }
    }
    match rng.below(10) {
        0 => {
            *store = before;
            recording.aborted();
        }
        1 => recording.end_with_unknown_outcome(),
        2 => {
            *store = before;
            drop(recording);
        }
        _ => {
            drop(store);
            recording.committed(&revisions);
        }
    }
}

#[test]
fn threads_on_a_store_that_keeps_them_apart_are_recorded_as_such() {
    let store = Mutex::new(Store::default());
    let recorder = HistoryRecorder::new();
    std::thread::scope(|scope| {
        for client_id in 0..4 {
            let store = &store;
            let recorder = recorder.clone();
            scope.spawn(move || {
                let mut rng = SplitMix64(client_id);
                (0..250).for_each(|_| transact(store, &recorder, client_id, &mut rng));
            });
        }
    });
    let history = recorder.history();
    let report = history.check();
    assert!(report.is_clean(), "{}", history.explain(&report));
    assert_eq!(history.transactions.len(), 1000);
    assert!(report.transaction_count > 750 && report.edge_count > 1000, "{report}");
}

/// Checks a short history of a few clients that record only revisions.
fn record_and_check(scenario: impl Fn(&HistoryRecorder)) -> (TxnHistory, AnomalyReport) {
    let recorder = HistoryRecorder::new();
    scenario(&recorder);
    let history = recorder.history();
    let report = history.check();
    (history, report)
}

fn anomaly_kinds(scenario: impl Fn(&HistoryRecorder)) -> Vec<AnomalyKind> {
    let (history, report) = record_and_check(scenario);
    println!("{}", history.explain(&report));
    report.anomaly_kinds_ignoring_real_time()
}

fn record_write(recorder: &HistoryRecorder, recording: &mut TxnRecording, key: &str) {
    recording.write("c", key, recorder.new_token(), ());
}

#[test]
fn revisions_alone_reveal_a_lost_update_and_a_phantom() {
    let lost = anomaly_kinds(|recorder| {
        let [mut first, mut second] = [1, 2].map(|process| recorder.begin(process));
        for recording in [&mut first, &mut second] {
            recording.read("c", "x", 0);
            record_write(recorder, recording, "x");
        }
        first.committed(&[1]);
        second.committed(&[2]);
    });
    assert_eq!(lost, [P4]);
    let phantoms = anomaly_kinds(|recorder| {
        let mut both = [1, 2].map(|process| recorder.begin(process));
        for (recording, key) in both.iter_mut().zip(["x", "y"]) {
            recording.scan("c", "a".."z", Vec::new());
            record_write(recorder, recording, key);
        }
        both.into_iter().for_each(|recording| recording.committed(&[1]));
    });
    assert_eq!(phantoms, [G2]);
}

#[test]
fn an_unacknowledged_revision_is_attributed_to_the_transaction_without_an_answer() {
    let (history, report) = record_and_check(|recorder| {
        let mut unanswered = recorder.begin(1);
        record_write(recorder, &mut unanswered, "x");
        unanswered.end_with_unknown_outcome();
        let mut reader = recorder.begin(2);
        reader.read("c", "x", 1);
        reader.committed(&[]);
    });
    assert!(report.is_clean() && report.transaction_count == 2, "{}", history.explain(&report));
    // With two unanswered writers, the writer of the version is ambiguous.
    let (history, report) = record_and_check(|recorder| {
        for process in [1, 2] {
            let mut unanswered = recorder.begin(process);
            record_write(recorder, &mut unanswered, "x");
        }
        let mut reader = recorder.begin(3);
        reader.read("c", "x", 1);
        reader.committed(&[]);
    });
    assert!(report.is_clean() && report.undecided_count == 1, "{}", history.explain(&report));
    // If all writers were rolled back, the version was never written.
    let unwritten = anomaly_kinds(|recorder| {
        let mut rolled_back = recorder.begin(1);
        record_write(recorder, &mut rolled_back, "x");
        rolled_back.aborted();
        let mut reader = recorder.begin(2);
        reader.read("c", "x", 1);
        reader.committed(&[]);
    });
    assert_eq!(unwritten, [UnwrittenValue]);
}

#[test]
fn a_token_identifies_the_writer_of_a_document() {
    let aborted = anomaly_kinds(|recorder| {
        let mut rolled_back = recorder.begin(1);
        let token = recorder.new_token();
        rolled_back.write("c", "x", token, ());
        let mut reader = recorder.begin(2);
        reader.read("c", "x", (1, token));
        rolled_back.aborted();
        reader.committed(&[]);
    });
    assert_eq!(aborted, [G1a]);
}

#[test]
fn own_writes_are_known_before_their_revisions_are() {
    let scenario = |found: RecordedRead| {
        record_and_check(move |recorder| {
            let mut first = recorder.begin(1);
            record_write(recorder, &mut first, "x");
            first.committed(&[1]);
            let mut second = recorder.begin(1);
            second.read("c", "x", 1);
            record_write(recorder, &mut second, "x");
            second.read("c", "x", found);
            second.committed(&[2]);
        })
    };
    assert!(scenario(RecordedRead::from(2)).1.is_clean());
    assert_eq!(
        scenario(RecordedRead::from(1)).1.anomaly_kinds_ignoring_real_time(),
        [MissedOwnWrite]
    );
    assert_eq!(
        scenario(RecordedRead::ABSENT).1.anomaly_kinds_ignoring_real_time(),
        [MissedOwnWrite]
    );
}

#[test]
fn equal_keys_in_two_collections_are_distinct() {
    let (history, report) = record_and_check(|recorder| {
        let mut writer = recorder.begin(1);
        writer.write("c", "x", recorder.new_token(), ());
        writer.write("c.d", "x", recorder.new_token(), ());
        writer.committed(&[1, 1]);
        let mut reader = recorder.begin(1);
        reader.read_where("c", "all", vec![("x".to_owned(), RecordedRead::from(1))], |_, ()| true);
        reader.read("c.d", "x", 1);
        reader.committed(&[]);
    });
    assert!(report.is_clean(), "{}", history.explain(&report));
    let keys = history.transactions[0].ops.iter().map(|op| match op {
        HistoryOp::Write { key, .. } => key.as_str(),
        _ => "",
    });
    assert_eq!(keys.collect::<Vec<_>>(), ["c/x", "c.d/x"]);
}

#[test]
#[should_panic(expected = "still open")]
fn a_history_is_not_returned_while_a_recording_is_open() {
    let recorder: HistoryRecorder = HistoryRecorder::new();
    let _open = recorder.begin(1);
    recorder.history();
}
