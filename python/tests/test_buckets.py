"""Restores the backup that a server has stored in a bucket of moto, an S3-compatible server."""

import asyncio
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from conftest import CHECKOUT, Server

import blockdb
from blockdb import aio, results

PLACE = "s3://plain/shop"


@pytest.fixture
def bucket(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Runs moto on a loopback port, and sets the variables of AWS for it."""
    python = os.environ.get("BLOCKDB_MOTO_PYTHON")
    if python is None:
        pytest.skip("needs moto, which `cargo xtask test --only python` installs")
    arguments = [python, str(CHECKOUT / "server/storage/tests/moto/serve.py")]
    pipe = subprocess.PIPE
    # It ends when its standard input is closed.
    with subprocess.Popen(arguments, stdin=pipe, stdout=pipe, text=True) as moto:
        assert moto.stdout is not None
        names = ["AWS_ENDPOINT_URL_S3", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]
        for name, value in zip(names, moto.stdout.readline().split(), strict=True):
            monkeypatch.setenv(name, value)
        monkeypatch.setenv("AWS_REGION", "us-east-1")
        monkeypatch.delenv("AWS_SESSION_TOKEN", raising=False)
        yield


@pytest.mark.usefixtures("bucket")
def test_a_bucket_is_restored_with_the_options_of_a_folder(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("BLOCKDB_BACKUP_PLACE", PLACE)
    server = Server(folder)
    try:
        with blockdb.connect(server.url) as db:
            events = db.create_collection("events")
            events.insert({"n": 1}, key="e-1")
            db.backup("")
            first = blockdb.restore(PLACE, folder / "first")
            events.insert({"n": 2}, key="e-2")
            db.backup("")
            earlier = asyncio.run(aio.restore(PLACE, folder / "earlier", at=first.time))
            events.erase(["e-1"], reason="request 1")
            erasures = db.erasures()
    finally:
        server.stop()
    assert (first.collections[0].records, first.erasures) == (1, None)

    newest = blockdb.restore(PLACE, folder / "newest", erasures=erasures)
    assert newest.time > first.time
    # The backup has the erasure already.
    assert newest.erasures == results.AppliedErasures(records=0, not_applied=[])
    with blockdb.open(folder / "newest") as db:
        assert [record.key for record in db["events"].scan()] == ["e-2"]
    assert (earlier.time, earlier.collections) == (first.time, first.collections)
    assert earlier.since == ['later records of "events" that are left out: 1']
    verified = blockdb.verify_backup(PLACE)
    assert (verified.place, verified.faults) == (PLACE, [])
    assert first.time < verified.states[-1].time <= newest.time

    with pytest.raises(blockdb.NotFound, match="no backup in s3://plain/other"):
        blockdb.restore("s3://plain/other", folder / "none")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    with pytest.raises(blockdb.InvalidArgument, match="no credentials"):
        blockdb.restore(PLACE, folder / "none")


@pytest.mark.usefixtures("bucket")
@pytest.mark.parametrize("shared", [False, True])
def test_an_open_database_keeps_its_backup_and_a_restore_can_undo_an_erasure(
    folder: Path, shared: bool
) -> None:
    with blockdb.open(folder / "data", backup=PLACE, shared=shared) as db:
        events = db.create_collection("events")
        inserted = events.insert({"n": 1}, key="e-1")
    with blockdb.open(folder / "data", backup=PLACE, shared=shared) as db:
        db["events"].erase(["e-1"], reason="a mistake")

    for name, undo, count in [("erased", False, 0), ("undone", True, 1)]:
        blockdb.restore(PLACE, folder / name, at=inserted.timestamp, undo_removals=undo)
        with blockdb.open(folder / name) as db:
            assert db["events"].count() == count
