"""`db.recovery` reports the state that an open found. Problems also raise a warning."""

import asyncio
import shutil
import sys
import warnings
from pathlib import Path

import pytest

import blockdb
from blockdb import aio


def killed(folder: Path) -> Path:
    """Creates a database as a killed writer leaves it, with a damaged last write."""
    copy = folder / "killed"
    with blockdb.open(folder / "db") as db:
        events = db.create_collection("events", seal_interval_ms=0)
        events.insert({"n": 1}, key="e-1")
        events.insert({"n": 2}, key="e-2")
        shutil.copytree(folder / "db", copy)
    log = max((copy / "log").glob("wal_*.log"))
    data = bytearray(log.read_bytes())
    data[len(data.rstrip(b"\0")) - 1] ^= 0x80
    log.write_bytes(data)
    return copy


def test_a_damaged_last_write_is_a_warning_and_is_listed_in_recovery(tmp_path: Path) -> None:
    path = killed(tmp_path)
    with pytest.warns(blockdb.RecoveryWarning, match="does not match its checksum") as caught:
        db = blockdb.open(path)
    assert caught[0].filename == __file__
    with db:
        found = db.recovery
        assert found is not None
        assert found.damaged_write
        assert not found.clean
        assert found.log_bytes_cut > 0
        assert found.log_file is not None
        assert Path(found.log_file).parent == path / "log"
        assert found.warnings == [str(caught[0].message)]
        assert db.stats().recovery == found


def test_an_orderly_opening_warns_of_nothing(tmp_path: Path) -> None:
    blockdb.open(tmp_path / "db").close()

    async def look() -> blockdb.results.Recovery | None:
        async with aio.open(tmp_path / "db") as db:
            return db.recovery

    with warnings.catch_warnings():
        warnings.simplefilter("error")
        found = asyncio.run(look())
    assert found is not None
    assert (found.clean, found.created, found.warnings) == (True, False, [])


@pytest.mark.parametrize("name", ["RecoveryWarning", "connect", "open", "repair", "restore"])
def test_the_module_of_databases_has_the_names_for_opening_them(name: str) -> None:
    assert getattr(sys.modules["blockdb.database"], name) is getattr(blockdb, name)


def test_the_damage_of_a_backup_is_found_and_then_repaired(tmp_path: Path) -> None:
    backup = tmp_path / "backup"
    with pytest.raises(blockdb.NotFound):
        blockdb.verify_backup(backup)
    with blockdb.open(tmp_path / "db") as db:
        db.backup(backup)
        intact = blockdb.verify_backup(backup)
        assert (intact.place, intact.faults, intact.master_key) == (str(backup), [], None)
        restored = blockdb.restore(backup, tmp_path / "again")
        assert [(state.time, state.is_partial) for state in intact.states] == [
            (restored.time, False)
        ]

        lost = backup / "shard" / "0" / "restart"
        lost.unlink()
        damaged = asyncio.run(aio.verify_backup(backup))
        assert [Path(fault.file) for fault in damaged.faults] == [lost]
        db.backup(backup)
        assert blockdb.verify_backup(backup).faults == []
