"""What revisions have changed, in a folder and on a server."""

import asyncio
from datetime import UTC, datetime

import pytest
from conftest import Server

import blockdb
from blockdb import aio


def test_a_diff_has_the_values_and_the_revision_of_each_field(
    db: blockdb.Database, server: Server
) -> None:
    at = datetime(2026, 1, 1, tzinfo=UTC)
    for each in (db, blockdb.connect(server.url)):
        people = each.create_collection("people", revisions=True)
        first = people.put("ada", {"role": "guest", "note": None})
        people.put("ada", {"role": "admin", "since": at, "photo": b"\0"})
        people.put("bo", {})
        change = people.diff_revisions("ada")
        assert [(it.field, it.change, it.before, it.after) for it in change.fields] == [
            ("note", "removed", None, None),
            ("photo", "added", None, b"\0"),
            ("role", "changed", "guest", "admin"),
            ("since", "added", None, at),
        ]
        assert (change.from_revision, change.timestamp) == (1, people["ada"].timestamp)
        assert people.diff(first.seq, key="ada") == people.diff(first.seq, limit=1) == [change]
        assert people.diff(until=first.seq) == [people.diff_revisions("ada", 0, 1)]
        with pytest.raises(blockdb.NotFound):
            people.diff_revisions("eve")

    async def awaited() -> list[str]:
        async with aio.connect(server.url) as remote:
            return [each.change for each in await remote["people"].diff(after=first.seq)]

    assert asyncio.run(awaited()) == ["changed", "added"]
