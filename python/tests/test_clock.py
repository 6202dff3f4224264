"""A database with commit times ahead of the clock reports this and stays writable.

A restore up to an earlier block repairs it. The last record of `tests/ahead/db` was written by
`faketime +36500d blockdb insert events --key ahead '{}'`.
"""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from conftest import CHECKOUT

import blockdb

CENTURY_MS = 36_500 * 86_400_000


@pytest.fixture
def ahead(folder: Path) -> Iterator[blockdb.Database]:
    shutil.copytree(CHECKOUT / "tests/ahead/db", folder / "ahead")
    with pytest.warns(blockdb.RecoveryWarning, match="days ahead of this machine's clock"):
        db = blockdb.open(folder / "ahead")
    with db:
        yield db


def test_times_ahead_of_the_clock_are_reported_and_writes_continue(ahead: blockdb.Database) -> None:
    assert ahead.recovery is not None and ahead.recovery.clock_ahead_ms < 0
    last = ahead["events"]["ahead"].timestamp
    written = ahead["events"].insert({}).timestamp
    assert 0 < (written - last).total_seconds() < 1
    assert 0 < ahead.stats().times_ahead_ms <= CENTURY_MS
    assert any("ahead of this machine's clock" in line for line in ahead.verify().not_checked)


def test_a_restore_up_to_the_jump_brings_times_back(ahead: blockdb.Database, folder: Path) -> None:
    ahead.backup(folder / "backup")
    blockdb.restore(folder / "backup", folder / "again", {"events": 1})
    with blockdb.open(folder / "again") as db:
        assert [record.key for record in db["events"].scan()] == ["before"]
        db["events"].insert({})
        assert db.stats().times_ahead_ms < 60_000
