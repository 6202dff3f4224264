"""A database whose first segment is in an archive in a folder."""

import asyncio
import subprocess
from pathlib import Path

import pytest
from conftest import command

import blockdb
from blockdb import aio


def test_a_backup_with_references_warns_and_the_archive_has_no_unused_objects(folder: Path) -> None:
    data = folder / "data"
    with blockdb.open(data) as db:
        events = db.create_collection("events", block_records=2)
        # A segment closes at 8 MiB of records.
        events.insert_many(({"pad": "x" * 200_000} for _ in range(50)), batch=10)
    flags = ["--to", str(folder / "old"), "--after", "0s", "--backups", "references"]
    subprocess.run([str(command()), "--db", str(data), "archive", *flags], check=True)

    with blockdb.open(data) as db:
        with pytest.warns(blockdb.BackupWarning, match="a restore needs the archive") as caught:
            assert db.backup(folder / "backup").referred > 0
        assert caught[0].filename == __file__
        assert "owns the objects" in db.archive(take_over=True).notes[0]
        found = db.archive(clean=True)
        assert found.checked > 0
        assert (found.unused, found.is_deleted) == ([], False)

    async def awaited() -> None:
        async with aio.open(data) as db:
            with pytest.warns(blockdb.BackupWarning) as caught:
                assert (await db.backup(folder / "backup")).referred > 0
            assert caught[0].filename == __file__
            assert (await db.archive(clean=True, confirm=True)).is_deleted

    asyncio.run(awaited())
