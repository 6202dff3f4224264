//! The stored cursors, through restarts, restores and interference.

use std::path::Path;

use blockdb::{Code, Timestamp, doc};

use super::*;
use crate::{STATE_COLLECTION, oldest_overdue_event, recipients};

impl Fixture {
    /// Runs a new forwarder until it has sent and stored everything.
    fn forward_all(&self) {
        let mut forwarder = self.start();
        self.run(&mut forwarder, 1);
        forwarder.stop();
    }

    /// Continues with a database that is restored from `/backup`.
    fn restore(&mut self, dir: &str, has_signing_keys: bool, last_blocks: &[(&str, u64)]) {
        self.clock.advance_us(1_000_000);
        self.options.restore("/backup", dir, last_blocks).unwrap();
        let is_key = |path: &&std::path::PathBuf| path.starts_with("/db/global_metadata/keys");
        for path in self.disk.files().iter().filter(is_key).filter(|_| has_signing_keys) {
            let copy = Path::new(dir).join(path.strip_prefix("/db").unwrap());
            self.disk.write_file(copy, self.disk.read_file(path));
        }
        self.db = self.options.clone().open(dir).unwrap();
    }
}

#[test]
fn an_idle_forwarder_writes_and_sends_nothing() {
    let fixture = Fixture::new();
    insert_keys(&fixture.create("events"), &["a"]);
    let mut forwarder = fixture.start();
    let mut sizes_after_a_while = || {
        for _ in 0..3 {
            fixture.run(&mut forwarder, 10);
            fixture.db.run_background().unwrap();
        }
        let collections = ["", "_"].map(|prefix| fixture.db.collections(prefix).unwrap());
        let sizes: Vec<u64> = collections.iter().flatten().map(|info| info.size).collect();
        (sizes, fixture.inbox.lock().request_count)
    };
    assert_eq!(sizes_after_a_while(), sizes_after_a_while());
}

#[test]
fn a_forwarder_that_was_stopped_repeats_nothing() {
    let fixture = Fixture::new();
    let events = fixture.create("events");
    for key in ["a", "b"] {
        insert_keys(&events, &[key]);
        fixture.forward_all();
    }
    assert_eq!(fixture.keys(), ["a", "b"]);
}

#[test]
fn a_trial_restore_never_forwards_and_a_replacement_resumes_with_a_warning() {
    let mut fixture = Fixture::new();
    let events = fixture.create("events");
    insert_keys(&events, &["sent"]);
    fixture.forward_all();
    insert_keys(&events, &["in-backup"]);
    fixture.db.backup("/backup").unwrap();

    fixture.restore("/trial", false, &[]);
    let error = fixture.try_start().err().unwrap();
    assert!(error.code() == Code::PreconditionFailed && error.detail().contains("trial restore"));

    fixture.restore("/replacement", true, &[]);
    insert_keys(&fixture.db.collection("events"), &["new"]);
    erase(&fixture.db.collection("events"), &["sent"]);
    fixture.forward_all();
    assert_eq!(fixture.keys(), ["sent", "in-backup", "new", "erasure"]);
    assert_eq!(fixture.lines()[3]["erasure"]["positions"][0][0], fixture.lines()[0]["seq"]);
    fixture.assert_note("the database was restored");
}

#[test]
fn a_cursor_beyond_a_restored_log_resumes_by_time() {
    let mut fixture = Fixture::new();
    let events = fixture.create("events");
    insert_keys(&events, &["kept"]);
    let block = events.seal().unwrap().unwrap().id;
    insert_keys(&events, &["lost-1", "lost-2", "lost-3"]);
    fixture.forward_all();
    fixture.db.backup("/backup").unwrap();

    fixture.restore("/shorter", true, &[("events", block)]);
    insert_keys(&fixture.db.collection("events"), &["new-1", "new-2", "new-3", "new-4"]);
    fixture.forward_all();
    assert_eq!(fixture.keys()[4..], ["new-1", "new-2", "new-3", "new-4"]);
    fixture.assert_note("the log of events lacks its last forwarded event");
}

#[test]
fn only_a_new_value_of_since_moves_the_cursors() {
    let mut fixture = Fixture::new();
    let events = fixture.create("events");
    let times = ["a", "b"].map(|key| events.insert((key, doc! {})).unwrap().timestamp);
    for since in [Some(times[1]), Some(times[1]), None, Some(times[0])] {
        fixture.clock.advance_us(1_000_000);
        fixture.settings.since = since;
        fixture.forward_all();
    }
    assert_eq!(fixture.keys(), ["b", "a", "b"]);
    fixture.assert_note("forwarding continues at the new time");
}

#[test]
fn a_later_since_is_logged_and_counted_and_one_in_the_future_moves_no_cursor() {
    let mut fixture = Fixture::new();
    let events = fixture.create("events");
    insert_keys(&events, &["a"]);
    fixture.forward_all();
    fixture.settings.since = Some(Timestamp::from_micros(START_US + 7_200_000_000));
    assert!(fixture.try_start().err().unwrap().detail().contains("is in the future"));
    insert_keys(&events, &["b"]);
    fixture.settings.since = None;
    fixture.forward_all();

    insert_keys(&events, &["skipped"]);
    fixture.clock.advance_us(1_000_000);
    fixture.settings.since = Some(events.insert(("c", doc! {})).unwrap().timestamp);
    fixture.clock.advance_us(1_000_000);
    fixture.forward_all();
    assert_eq!(fixture.keys(), ["a", "b", "c"]);
    assert_eq!(fixture.counts().skips, 1);
    fixture.assert_note("has moved the cursor of events forward");
}

#[test]
fn the_cursors_return_if_their_collection_is_dropped() {
    let fixture = Fixture::new();
    insert_keys(&fixture.create("idle"), &["a"]);
    let events = fixture.create("events");
    let mut forwarder = fixture.start();
    fixture.run(&mut forwarder, 1);
    fixture.db.drop_collection(STATE_COLLECTION, false).unwrap();
    insert_keys(&events, &["b"]);
    fixture.run(&mut forwarder, 20);
    fixture.forward_all();
    assert_eq!(fixture.keys(), ["a", "b"]);
    assert_eq!(recipients(&fixture.db).unwrap()[0].address, ADDRESS);
}

#[test]
fn a_destination_is_remembered_with_all_collections_that_it_has_got() {
    let mut fixture = Fixture::new();
    for pattern in ["acme.*", "_audit"] {
        fixture.settings.selection = Selection::parse(&[pattern.to_owned()]).unwrap();
        fixture.start();
    }
    let [recipient] = &recipients(&fixture.db).unwrap()[..] else { panic!() };
    let may_have_received =
        ["acme.events", "_audit", "other"].map(|name| recipient.may_have_received(name));
    assert_eq!(may_have_received, [true, true, false]);
}

#[test]
fn another_node_notices_when_no_forwarder_stores_its_cursors() {
    let fixture = Fixture::new();
    let time = fixture.create("events").insert(("a", doc! {})).unwrap().timestamp;
    let overdue_after = |seconds: i64| {
        let now = Timestamp::from_micros(time.micros() + seconds * 1_000_000);
        oldest_overdue_event(&Source::new(fixture.db.clone()), &fixture.settings, now).unwrap()
    };
    assert_eq!([overdue_after(5), overdue_after(60)], [None, Some(time)]);
    fixture.forward_all();
    assert_eq!(overdue_after(60), None);
}
