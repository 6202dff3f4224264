//! Any single flipped byte in any file of a closed database must be detected. Either opening fails with a typed error,
//! or `verify` reports a fault, and both name the file. No read may return a wrong record. The test flips every byte
//! with three masks, in a small database that has every kind of file.

#![allow(clippy::unwrap_used)] // A failure of the test shows the error.

mod encrypted;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::SimClock;
use blockdb::{
    Code, CollectionOptions, Db, IndexOptions, Options, Tuning, Value, VerifyOptions, doc,
};

const MASKS: [u8; 3] = [0x01, 0x80, 0xff];
const START_US: i64 = 1_767_225_600_000_000;

fn options(disk: &SimDisk) -> Options {
    let mut tuning = Tuning::for_memory(4 << 20);
    tuning.close_flush_entries_min = 8;
    tuning.ledger_segment_bytes = 2048;
    tuning.frame_bytes = 512;
    let host = Host::simulated(Arc::new(disk.clone()), SimClock::new(START_US), 7);
    Options::new().host(host).tuning(tuning)
}

type Records = BTreeMap<(String, u64), String>;

fn read_all_records(db: &Db) -> Result<Records, blockdb::Error> {
    let mut found = Records::new();
    for info in db.collections("")? {
        for record in db.collection(&info.name).scan(..) {
            let record = record?;
            let document = record.document.to_json();
            found.insert((format!("{}/{}", info.name, record.key), record.seq), document);
        }
    }
    Ok(found)
}

/// Creates a closed database with every kind of file: log, restart point, statistics, several ledger segments, tiles,
/// tables, indexes, manifests and rendered files. It has live, configured and dropped collections.
fn fixture() -> (SimDisk, Records) {
    let disk = SimDisk::new();
    let db = options(&disk).open("/db").unwrap();
    let settings = CollectionOptions::new().block_records(5).revisions(true);
    let schema = doc! { "type": "object", "properties": { "n": { "type": "integer" } } };
    let settings = settings.schema(schema.to_object());
    let events = db.create_collection("events", settings).unwrap();
    events.create_index("by_n", &["n"], IndexOptions::default()).unwrap();
    for number in 0..24 {
        events
            .insert((format!("e-{number:02}"), doc! { "n": number, "t": "text text text" }))
            .unwrap();
        if number % 8 == 7 {
            // Switches to a new memtable, so that the old one is flushed to a table.
            db.rotate_memtable("events").unwrap();
            db.run_background().unwrap();
        }
    }
    events.put("e-03", doc! { "n": 3, "again": true }, Some(1)).unwrap();
    events.configure(&[("description".to_owned(), Value::String("things".to_owned()))]).unwrap();
    let plain = CollectionOptions::new().set("compression", "none");
    db.create_collection("plain", plain).unwrap().insert(("p", doc! { "b": "x" })).unwrap();
    for (name, purge) in [("gone", false), ("purged", true)] {
        let doomed = db.create_collection(name, CollectionOptions::new()).unwrap();
        doomed.insert(("d", doc! { "n": 1 })).unwrap();
        db.drop_collection(name, purge).unwrap();
    }
    let expected = read_all_records(&db).unwrap();
    db.close().unwrap();
    (disk, expected)
}

/// How the engine reacts to a changed file.
#[derive(Clone, Debug, PartialEq, Eq)]
enum EngineReaction {
    /// An error or a fault names the file.
    NamesFile,
    /// It reports damage, but names other files.
    NamesOtherFile(String),
    /// It reports nothing.
    Silent,
}

/// Opens and verifies a database in which the file `path` was changed. Returns an error if a read gives a wrong record, or
/// fails in another way than a damaged file allows.
fn observe_reaction(
    options: Options,
    path: &Path,
    expected: &Records,
) -> Result<EngineReaction, String> {
    let db = match options.read_only(true).open("/db") {
        Ok(db) => db,
        Err(error) if !is_damage_error(&error) => return Err(format!("refused with {error}")),
        Err(error) if error_names_file(&error, path) => return Ok(EngineReaction::NamesFile),
        Err(error) => return Ok(EngineReaction::NamesOtherFile(error.to_string())),
    };
    match read_all_records(&db) {
        Ok(found) => {
            let wrong =
                found.iter().find(|(record_id, text)| expected.get(record_id) != Some(text));
            if let Some((record_id, text)) = wrong {
                return Err(format!("a wrong record at {record_id:?}: {text}"));
            }
        }
        Err(error) if is_damage_error(&error) => {}
        Err(error) => return Err(format!("a read failed with {error}")),
    }
    match db.verify(&VerifyOptions { threads: 1, ..Default::default() }, &|_, _| {}) {
        Ok(report) if report.is_clean() => Ok(EngineReaction::Silent),
        Ok(report) => match report.faults.iter().any(|fault| is_same_file(&fault.file, path)) {
            true => Ok(EngineReaction::NamesFile),
            false => Ok(EngineReaction::NamesOtherFile(format!("{:?}", report.faults))),
        },
        // Damage must never end the verification, because the other faults would then be missing.
        Err(error) => Err(format!("verify ended with an error: {error}")),
    }
}

/// Checks the database after a change of one file. Returns an error if the change is not detected.
fn check_detected(disk: &SimDisk, path: &Path, expected: &Records) -> Result<(), String> {
    match observe_reaction(options(disk), path, expected)? {
        EngineReaction::NamesFile => Ok(()),
        EngineReaction::NamesOtherFile(message) => Err(format!("the file is not named: {message}")),
        EngineReaction::Silent => Err("verify found nothing".to_owned()),
    }
}

fn is_same_file(a: &Path, b: &Path) -> bool {
    a.file_name() == b.file_name()
        && a.parent().map(Path::file_name) == b.parent().map(Path::file_name)
}

/// Whether an error has a code for damaged files.
fn is_damage_error(error: &blockdb::Error) -> bool {
    matches!(error.code(), Code::Corrupt | Code::Unsupported)
}

fn error_names_file(error: &blockdb::Error, path: &Path) -> bool {
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    error.to_string().contains(&name)
}

fn run_flip_cases(cases: Vec<(PathBuf, u64, u8)>, disk: &SimDisk, expected: &Records) {
    let next = AtomicU64::new(0);
    let cases = &cases;
    let next = &next;
    let failures: Vec<String> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..2)
            .map(|_| {
                scope.spawn(move || {
                    let mut failures = Vec::new();
                    while let Some((path, offset, mask)) =
                        cases.get(next.fetch_add(1, Ordering::Relaxed) as usize)
                    {
                        let changed = disk.process_crash_image();
                        changed.flip_bits(path, *offset, *mask);
                        let outcome =
                            std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                                check_detected(&changed, path, expected)
                            }));
                        let outcome = outcome.unwrap_or_else(|_| Err("a panic".to_owned()));
                        if let Err(message) = outcome {
                            failures.push(format!(
                                "{} byte {offset} ^ {mask:#04x}: {message}",
                                path.display()
                            ));
                        }
                        if failures.len() > 10 {
                            break;
                        }
                    }
                    failures
                })
            })
            .collect();
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    });
    assert!(failures.is_empty(), "{} flips went wrong:\n{}", failures.len(), failures.join("\n"));
    println!("{} flips, all told and named", cases.len());
}

/// The seed that selects the cases of unoptimised builds.
fn seed() -> u64 {
    std::env::var("BLOCKDB_SEED").map_or(1, |seed| seed.parse().expect("a seed"))
}

#[test]
fn every_flipped_byte_of_every_file_is_named() {
    let (disk, expected) = fixture();
    assert_eq!(
        check_detected(&disk, Path::new("none"), &expected),
        Err("verify found nothing".to_owned())
    );
    // Unoptimised builds try some of the bytes, each with one mask.
    let (stride, mask_count) =
        if blockdb_tests::is_debug_build() { (19, 1) } else { (1, MASKS.len()) };
    let mut kinds = std::collections::BTreeSet::new();
    let mut cases = Vec::new();
    for path in disk.files() {
        let file_len = disk.read_file(&path).len() as u64;
        let kind: String = path
            .file_name()
            .map(|name| name.to_string_lossy().chars().filter(|c| !c.is_ascii_digit()).collect())
            .unwrap_or_default();
        if file_len > 0 {
            kinds.insert(kind);
        }
        let offsets = (seed() % stride as u64..file_len).step_by(stride);
        for (number, offset) in offsets.enumerate() {
            let first = (number + seed() as usize) % MASKS.len();
            let chosen = MASKS.iter().cycle().skip(first).take(mask_count);
            cases.extend(chosen.map(|mask| (path.clone(), offset, *mask)));
        }
    }
    println!("files: {kinds:?}");
    for kind in [
        "wal_.log",
        "restart",
        "blockchain_.dat",
        ".half.dat",
        "sstable_.sst",
        "MANIFEST",
        "metadata.toml",
        "collections.toml",
    ] {
        assert!(kinds.contains(kind), "the fixture has no {kind}: {kinds:?}");
    }
    run_flip_cases(cases, &disk, &expected);
}

/// Truncated, empty, missing and swapped files must be detected too.
#[test]
fn cut_emptied_removed_and_swapped_files_are_reported() {
    use blockdb::internals::disk::Vfs;
    let (disk, expected) = fixture();
    let files: Vec<PathBuf> =
        disk.files().into_iter().filter(|path| !path.ends_with("LOCK")).collect();
    let mut failures = Vec::new();
    let mut check = |description: String, changed: &SimDisk| {
        let detection = match options(changed).read_only(true).open("/db") {
            Err(error) => {
                matches!(error.code(), Code::Corrupt | Code::Unsupported | Code::NotFound)
                    .then_some(())
                    .ok_or(error.to_string())
            }
            Ok(db) => match read_all_records(&db) {
                Ok(found)
                    if found
                        .iter()
                        .any(|(record_id, text)| expected.get(record_id) != Some(text)) =>
                {
                    Err("a wrong record".to_owned())
                }
                _ => match db.verify(&VerifyOptions::default(), &|_, _| {}) {
                    Ok(report) if report.is_clean() => Err("nothing was told".to_owned()),
                    Ok(_) => Ok(()),
                    Err(error) => Err(format!("verify ended with an error: {error}")),
                },
            },
        };
        if let Err(outcome) = detection {
            failures.push(format!("{description}: {outcome}"));
        }
    };
    for path in &files {
        let bytes = disk.read_file(path);
        // A key file may be stored elsewhere, so it may be missing. Without its final newline it holds the same key.
        let is_secret = path.extension().is_some_and(|extension| extension == "key");
        let longest_cut_len = if is_secret { bytes.len() - 2 } else { bytes.len() - 1 };
        for kept_bytes in [0, 1, 63, 64, bytes.len() / 2, longest_cut_len] {
            let changed = disk.process_crash_image();
            changed.write_file(path, &bytes[..kept_bytes.min(bytes.len() - 1)]);
            check(format!("{} cut to {kept_bytes}", path.display()), &changed);
        }
        // Missing statistics are counted again, and nothing else depends on them.
        if !path.ends_with("statistics") && !is_secret {
            let changed = disk.process_crash_image();
            changed.unlink(path).unwrap();
            check(format!("{} removed", path.display()), &changed);
        }
        let siblings: Vec<&PathBuf> = files
            .iter()
            .filter(|other| other.extension() == path.extension() && disk.read_file(other) != bytes)
            .collect();
        // Most files have many siblings. Unoptimised builds try three of them.
        let is_debug = blockdb_tests::is_debug_build();
        let stride = if is_debug { siblings.len().div_ceil(3).max(1) } else { 1 };
        for sibling in siblings.into_iter().skip(seed() as usize % stride).step_by(stride) {
            let changed = disk.process_crash_image();
            changed.write_file(path, disk.read_file(sibling));
            check(format!("{} replaced by {}", path.display(), sibling.display()), &changed);
        }
    }
    assert!(
        failures.is_empty(),
        "{} changes went unnoticed:\n{}",
        failures.len(),
        failures.join("\n")
    );
}
