"""Compares databases with the checkpoints in a folder."""

import asyncio
import shutil
from pathlib import Path

import pytest

import blockdb
from blockdb import aio


def publish(place: Path, note: str) -> None:
    origin, size = note.splitlines()[:2]
    (place / origin).mkdir(parents=True, exist_ok=True)
    (place / origin / f"{int(size):020}.checkpoint").write_bytes(note.encode())


def test_a_log_contains_its_published_checkpoint_and_a_fork_does_not(tmp_path: Path) -> None:
    path, fork, audit = tmp_path / "data", tmp_path / "fork", tmp_path / "audit"
    audit.mkdir()
    with blockdb.open(path) as db:
        db.create_collection("events")
        with pytest.raises(blockdb.NotFound):
            db.verify_published(audit)
    shutil.copytree(path, fork)

    with blockdb.open(path) as db:
        db["events"].insert({"n": 1})
        publish(audit, db["events"].checkpoint())
        key = db.verifier_key()
        report = db.verify_published(audit, collection="events", verifier_key=key)
        assert (report.checkpoints, report.logs, report.not_checked) == (1, 1, [])

    with blockdb.open(fork) as db:
        db["events"].insert({"n": 2})
        db["events"].checkpoint()
        with pytest.raises(blockdb.IntegrityViolation):
            db.verify_published(audit, evidence=tmp_path / "found")
    assert (tmp_path / "found.evidence-1").is_file()

    async def awaited() -> int:
        db = await aio.open(path)
        try:
            return (await db.verify_published(str(audit))).checkpoints
        finally:
            await db.close()

    assert asyncio.run(awaited()) == 1
