"""Checks stored receipts whose time stamp OpenSSL has made."""

from datetime import UTC, datetime
from pathlib import Path

import pytest
from conftest import CHECKOUT

import blockdb
from blockdb import results

STORED = CHECKOUT / "server/audit/tests/stamped"


def check(receipt: str, certificate: str | None) -> results.Checked:
    return blockdb.check(
        (STORED / receipt).read_bytes(),
        verifier_key=STORED / "verifier.txt",
        timestamp_authority=None if certificate is None else STORED / certificate,
    )


def test_only_a_check_with_the_authority_returns_the_confirmed_time() -> None:
    checked = check("stamped.receipt", "authority.crt")
    assert checked.record.key == "e-1"
    assert checked.existed_before == datetime(2026, 12, 27, 0, 13, 18, tzinfo=UTC)
    assert check("stamped.receipt", None).existed_before is None


def test_a_missing_or_foreign_time_stamp_is_an_error() -> None:
    with pytest.raises(blockdb.Unverified, match="has no time stamp"):
        check("plain.receipt", "authority.crt")
    with pytest.raises(blockdb.IntegrityViolation, match="another authority"):
        check("stamped.receipt", "other.crt")
    with pytest.raises(blockdb.InvalidArgument, match="cannot be read"):
        check("stamped.receipt", "missing.crt")


def test_the_name_of_a_file_instead_of_its_content_raises_no_alarm(tmp_path: Path) -> None:
    with blockdb.open(tmp_path / "db") as db:
        db["default"].insert({"n": 1}, key="a")
        receipt, key = db["default"].prove("a"), db.verifier_key()
        db.backup(tmp_path / "copy")
    advice = "pass the content of the file"
    with pytest.raises(blockdb.InvalidArgument, match=advice):
        blockdb.check("a.receipt", verifier_key=key)
    with pytest.raises(blockdb.InvalidArgument, match=advice):
        blockdb.check(receipt, verifier_key=key, since="default.checkpoint")
    with pytest.raises(blockdb.InvalidArgument, match=advice):
        blockdb.restore(tmp_path / "copy", tmp_path / "again", erasures="erasures.txt")
