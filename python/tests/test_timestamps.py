"""Checks stored receipts whose time stamp OpenSSL has made."""

from __future__ import annotations

from datetime import datetime, timezone

import pytest
from conftest import CHECKOUT

import blockdb
from blockdb import results

STORED = CHECKOUT / "libs/audit/tests/stamped"


def check(receipt: str, certificate: str | None) -> results.Checked:
    return blockdb.check(
        (STORED / receipt).read_bytes(),
        verifier_key=STORED / "verifier.txt",
        timestamp_authority=None if certificate is None else STORED / certificate,
    )


def test_only_a_check_with_the_authority_returns_the_confirmed_time() -> None:
    checked = check("stamped.receipt", "authority.crt")
    assert checked.record.key == "e-1"
    assert checked.existed_before == datetime(2026, 12, 27, 0, 13, 18, tzinfo=timezone.utc)
    assert check("stamped.receipt", None).existed_before is None


def test_a_missing_or_foreign_time_stamp_is_an_error() -> None:
    with pytest.raises(blockdb.Unverified, match="has no time stamp"):
        check("plain.receipt", "authority.crt")
    with pytest.raises(blockdb.IntegrityViolation, match="another authority"):
        check("stamped.receipt", "other.crt")
    with pytest.raises(blockdb.InvalidArgument, match="cannot be read"):
        check("stamped.receipt", "missing.crt")
