//! Flips bits of one byte in the log of a killed process. The engine must not mistake damage in synced data for an
//! incomplete last write. For all groups before the last, either the byte does not matter or opening fails with
//! `corrupt` and names the file. The engine may take the last group for incomplete and drop it. If that group recorded
//! a signature, `verify` reports a checkpoint that the log does not know.

use std::path::Path;

use blockdb::internals::host::simulated::SeededRng;
use blockdb::{Code, Db, Fault, VerifyOptions};

use super::crash_points::CrashPoint;
use super::model::DatabaseModel;
use super::{DB_DIR, SimMachine, oracle};

/// Flips bits of one byte of a log file and checks the result of opening the database. Returns the number
/// of cases that were checked: 0 without a log file, and otherwise 1.
pub fn flip_log_bits_and_check(
    machine: &SimMachine,
    crash_point: &CrashPoint,
    seed: u64,
) -> Result<u64, String> {
    let mut rng = SeededRng::new(seed);
    let disk = crash_point.disk.process_crash_image();
    let folder = Path::new(DB_DIR).join("log");
    let segments: Vec<_> = disk
        .files()
        .into_iter()
        .filter(|path| {
            path.starts_with(&folder)
                && path.extension().is_some_and(|extension| extension == "log")
        })
        .collect();
    let Some(path) = segments.get(rng.next_below(segments.len() as u64) as usize) else {
        return Ok(0);
    };
    let bytes = disk.read_file(path);
    let used_bytes = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1);
    let offset = if rng.chance(9, 10) {
        rng.next_below(used_bytes)
    } else {
        rng.next_below(bytes.len() as u64)
    };
    let mask = [0x01, 0x80, 0xff][rng.next_below(3) as usize];
    disk.flip_bits(path, offset, mask);
    let description = format!("{mask:#04x} at byte {offset} of {used_bytes} of {}", path.display());
    let machine = machine.with_disk(disk, seed).with_own_jumping_clock(seed);
    let machine = machine.with_master_keys(&crash_point.history);

    let db = match machine.open() {
        Ok(db) => db,
        Err(error) => {
            return check_names_file(&error, path)
                .map(|()| 1)
                .map_err(|reason| format!("{description}: {reason}"));
        }
    };
    let acknowledged = without_returned_blocks(&crash_point.history.visible_state());
    let without_last_entry = without_returned_blocks(&crash_point.history.state_before_last_entry);
    oracle::compare_with_model(&db, &acknowledged)
        .or_else(|first_failure| {
            oracle::compare_with_model(&db, &without_last_entry).map_err(|_| first_failure)
        })
        .and_then(|()| verify(&db))
        .map(|()| 1)
        .map_err(|reason| format!("{description} went unnoticed: {reason}"))
}

/// Accepts a report without faults. Also accepts a checkpoint that the log does not know, which shows that the last
/// group was dropped.
fn verify(db: &Db) -> Result<(), String> {
    let report = db.verify(&VerifyOptions::default(), &|_, _| {});
    let report = report.map_err(|error| format!("verify fails: {error}"))?;
    let is_expected = |fault: &Fault| {
        fault.file.ends_with("checkpoint") && fault.what.contains("log and restart point know of")
    };
    match report.faults.iter().find(|fault| !is_expected(fault)) {
        Some(fault) => Err(format!("verify finds {fault:?}")),
        None => Ok(()),
    }
}

/// Checks that the error reports damage or an unknown format version, and names the file.
fn check_names_file(error: &blockdb::Error, path: &Path) -> Result<(), String> {
    let has_expected_code = matches!(error.code(), Code::Corrupt | Code::Unsupported);
    let detail = error.to_string();
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    match has_expected_code && detail.contains(name) {
        true => Ok(()),
        false => Err(format!("the error does not name the file: {detail}")),
    }
}

/// Forgets the blocks that calls have returned. Their seal may have been in the dropped group, so they are
/// not compared.
fn without_returned_blocks(model: &DatabaseModel) -> DatabaseModel {
    let mut model = model.clone();
    let names: Vec<String> = model.collections.keys().cloned().collect();
    for name in names {
        model.collection_mut(&name).returned_blocks.clear();
    }
    model
}
