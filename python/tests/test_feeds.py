"""Feeds of a read-only database that lags behind the writer, and cursors after a restore."""

from pathlib import Path

import pytest
from feed_items import record_of, records_in
from waiting import (
    TIMEOUT,
)

import blockdb


def test_a_reader_accepts_a_position_that_it_does_not_see_yet(folder: Path) -> None:
    with blockdb.open(folder / "db") as db:
        db.create_collection("events").insert({}, key="e-1")
    with blockdb.open(folder / "db") as db, blockdb.open(folder / "db", read_only=True) as reader:
        seen = [db["events"].insert({}, key=f"e-{number}") for number in range(2, 5)][-1]
        assert list(reader["events"].changes(after=seen.seq)) == []
        with reader["events"].watch(after=seen.seq) as feed:
            db["events"].insert({}, key="new")
            record = feed.next(timeout_ms=TIMEOUT * 1000)
            assert record_of(record).key == "new"


def test_a_cursor_over_many_collections_is_refused_after_a_restore(
    db: blockdb.Database, events: blockdb.Collection, folder: Path
) -> None:
    db.backup(folder / "backup")
    with db.watch() as feed:
        events.insert({}, key="lost")
        lost = feed.next(timeout_ms=TIMEOUT * 1000)
    assert lost is not None and lost.cursor is not None
    assert list(db.changes("", lost.cursor)) == list(db.changes(after=lost.cursor)) == []
    blockdb.restore(folder / "backup", folder / "restored")
    with blockdb.open(folder / "restored") as restored:
        restored["events"].insert({}, key="new")
        for resume in (restored.changes, restored.watch):
            with pytest.raises(blockdb.PreconditionFailed, match="start again"):
                list(resume(after=lost.cursor))


def test_a_poller_gets_each_record_once(events: blockdb.Collection) -> None:
    saved = events.changes().all()[-1].cursor
    assert events.changes(after=saved).all() == []
    events.insert({}, key="new")
    assert [record.key for record in records_in(events.changes(after=saved))] == ["new"]
