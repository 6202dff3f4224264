"""Whole commits and removals in feeds, and the example that keeps a view from them."""

import asyncio
import runpy
import sqlite3
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import pytest
from waiting import TIMEOUT, wait_until

import blockdb
from blockdb import aio

EXAMPLE = Path(__file__).parents[1] / "examples/view.py"


def test_commits_are_whole_and_an_erasure_is_no_record(db: blockdb.Database) -> None:
    notes = db.create_collection("notes")
    with db.watch("notes") as feed:
        notes.insert_many([("a", {}), ("b", {})])
        commits = feed.commits()
        batch = next(commits)
        assert [record.key for record in batch.records] == ["a", "b"]
        notes.erase(["a"], reason="request 17")
        [removal] = next(commits).removals
    assert (removal.kind, removal.gone_keys, removal.positions) == ("erasure", ["a"], [(1, 1)])
    assert [it.removals for it in notes.changes(after=batch.cursor).commits()] == [[removal]]
    assert notes.changes().to_arrow()["$key"].to_pylist() == ["b"]
    mistaken: Any = removal
    with pytest.raises(AttributeError, match="is a removal"):
        _ = mistaken.key


def test_a_limit_does_not_cut_a_commit_silently(db: blockdb.Database) -> None:
    notes = db.create_collection("notes")
    notes.insert_many([{}, {}])
    with pytest.raises(blockdb.InvalidArgument, match="within a commit"):
        list(notes.changes(limit=1).commits())


@pytest.mark.parametrize("saved", [None, ""])
def test_an_empty_cursor_is_refused(db: blockdb.Database, saved: Any) -> None:
    notes = db.create_collection("notes")
    for source in (db, notes):
        with pytest.raises(blockdb.InvalidArgument, match=r"start.*now"):
            source.watch(after=saved)


def test_a_filtered_feed_moves_its_cursor(db: blockdb.Database) -> None:
    notes = db.create_collection("notes")
    with notes.watch(filter={"n": 1}) as feed:
        notes.insert({"n": 2})
        assert feed.next(timeout_ms=0) is None
        assert notes.changes(after=feed.cursor).all() == []


def test_commits_continue_after_a_timeout(db: blockdb.Database) -> None:
    notes = db.create_collection("notes")

    def begin() -> blockdb.Watch | None:
        with suppress(blockdb.Timeout):
            return notes.watch(timeout_ms=100)
        return None

    commits = wait_until("the feed has begun in time", begin).commits()
    with pytest.raises(blockdb.Timeout):
        next(commits)
    notes.insert({})
    assert len(next(commits).records) == 1


def test_commits_and_cursors_with_await() -> None:
    async def run() -> None:
        async with aio.open(":memory:") as db:
            notes = await db.create_collection("notes")
            feed = await db.watch(filter={"n": 1})
            await notes.insert_many([{"n": 1}, {"n": 1}, {"n": 2}])
            assert len((await anext(feed.commits())).records) == 2
            await notes.insert({"n": 2})
            assert await feed.next(timeout_ms=0) is None
            assert await db.changes(after=feed.cursor).all() == []
            assert [len(it.records) async for it in notes.changes().commits()] == [3, 1]

    asyncio.run(asyncio.wait_for(run(), TIMEOUT))


def test_the_view_of_the_example_forgets_an_erased_person(folder: Path) -> None:
    update_view = runpy.run_path(str(EXAMPLE))["main"]

    def keys_in_view() -> list[str]:
        update_view(str(folder / "db"), str(folder / "view.sqlite"))
        with closing(sqlite3.connect(folder / "view.sqlite")) as view:
            return [key for [key] in view.execute("SELECT key FROM records ORDER BY key")]

    with blockdb.open(folder / "db") as db:
        users = db.create_collection("users", revisions=True, personal_keys=True)
        users.put("ada@example.com", {"name": "Ada Byron"})
        users.put("bo@example.com", {"name": "Bo"})
        assert keys_in_view() == ["ada@example.com", "bo@example.com"]
        users.erase(["ada@example.com"], reason="request 17")
        assert keys_in_view() == ["bo@example.com"]
        assert b"Byron" not in (folder / "view.sqlite").read_bytes()
        db.drop_collection("users")
        assert keys_in_view() == []
