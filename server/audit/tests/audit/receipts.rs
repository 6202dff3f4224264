//! Checks the stored receipts in `tests/stamped`.

use std::path::{Path, PathBuf};

use blockdb::proof::{CheckOptions, VerifierKeys};
use blockdb::{Code, Result};
use blockdb_audit::timestamp::{self, Stamped, TimestampAuthority};

fn fixture_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stamped").join(name)
}

fn check_stamped_receipt(receipt: &str, certificate: &str, key: &str) -> Result<Stamped> {
    let keys = VerifierKeys::from_file(fixture_path("verifier.txt"))?;
    let options = CheckOptions { key: Some(key), ..CheckOptions::default() };
    let receipt = std::fs::read(fixture_path(receipt)).unwrap();
    timestamp::check(
        &receipt,
        &keys,
        options,
        &TimestampAuthority::from_file(fixture_path(certificate))?,
    )
}

#[test]
fn a_record_existed_before_the_time_of_its_time_stamp_plus_the_accuracy() {
    let stamped = check_stamped_receipt("stamped.receipt", "authority.crt", "e-1").unwrap();
    assert_eq!(stamped.checked.record.key, "e-1");
    assert_eq!(stamped.existed_before.to_string(), "2026-12-27T00:13:18.000000Z");
}

#[test]
fn a_time_needs_a_valid_receipt_with_a_time_stamp_of_the_trusted_authority() {
    for (receipt, certificate, key, code, cause) in [
        ("plain.receipt", "authority.crt", "e-1", Code::Unverified, "has no time stamp"),
        ("stamped.receipt", "other.crt", "e-1", Code::IntegrityViolation, "another authority"),
        ("stamped.receipt", "authority.crt", "e-2", Code::IntegrityViolation, "e-2"),
        ("stamped.receipt", "verifier.txt", "e-1", Code::InvalidArgument, "PEM"),
        ("stamped.receipt", "missing.crt", "e-1", Code::InvalidArgument, "missing.crt"),
    ] {
        let error = check_stamped_receipt(receipt, certificate, key).unwrap_err();
        assert!(error.code() == code && error.detail().contains(cause), "{cause}: {error}");
    }
}
