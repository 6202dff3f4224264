"""Log positions: each form resumes after its record, and is refused in another log."""

from pathlib import Path

import pytest
from feed_items import record_of, records_in
from waiting import (
    TIMEOUT,
)

import blockdb


def test_a_watch_can_resume_after_a_watched_record(events: blockdb.Collection) -> None:
    with events.watch(after=0) as feed:
        first = record_of(feed.next(timeout_ms=TIMEOUT * 1000))
    assert first.cursor is not None
    for place in (first.cursor, f"{first.seq}@{first.timestamp.isoformat()}", str(first.seq)):
        assert [record.key for record in records_in(events.changes(after=place))] == ["e-2"]
    with pytest.raises(blockdb.InvalidArgument, match="yesterday"):
        list(events.changes(after="yesterday"))


def test_a_place_is_refused_after_a_restore(
    db: blockdb.Database, events: blockdb.Collection, folder: Path
) -> None:
    db.backup(folder / "backup")
    read = [events.insert({}, key=f"lost-{number}") for number in range(5)][-1]
    blockdb.restore(folder / "backup", folder / "restored")
    with blockdb.open(folder / "restored") as again:
        restored = again["events"]
        with pytest.raises(blockdb.PreconditionFailed, match="start again"):
            list(restored.changes(after=read.seq))
        for number in range(9):
            restored.insert({}, key=f"new-{number}")
        place = f"{read.seq}@{read.timestamp.isoformat()}"
        with pytest.raises(blockdb.PreconditionFailed, match="start again"):
            list(restored.changes(after=place))
        with pytest.raises(blockdb.PreconditionFailed, match="start again"):
            restored.watch(after=place)


def test_a_watch_on_a_database_opened_read_only_follows_the_writer(folder: Path) -> None:
    with blockdb.open(folder / "db") as db:
        db.create_collection("events")
    with blockdb.open(folder / "db") as db, blockdb.open(folder / "db", read_only=True) as reader:
        with reader["events"].watch() as feed:
            db["events"].insert({}, key="e-1")
            record = feed.next(timeout_ms=TIMEOUT * 1000)
            assert record_of(record).key == "e-1"
