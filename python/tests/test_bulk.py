"""Bulk inserts from slow and asynchronous sources, and the causes of rejected items."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest
from feed_items import records_in
from waiting import (
    let_time_pass,
    wait_until,
)

import blockdb
from blockdb import aio


def wait_for_count(events: blockdb.Collection, count: int) -> None:
    wait_until(f"{count} items are stored", lambda: events.count() >= count)


def test_items_are_stored_while_their_generator_waits(db: blockdb.Database) -> None:
    events = db.create_collection("events")

    def lines() -> Iterator[dict[str, int]]:
        for n in range(1006):
            if n in (3, 1003):
                wait_for_count(events, n)
            yield {"n": n}

    assert events.insert_many(lines()).inserted == 1006
    assert [record["n"] for record in records_in(events.changes())] == list(range(1006))


def test_a_chosen_batch_is_not_split(db: blockdb.Database) -> None:
    events = db.create_collection("events")

    def lines() -> Iterator[dict[str, Any]]:
        yield from ({"n": n} for n in range(3))
        wait_for_count(events, 2)
        # The source is slow. Without `batch`, a pause of 250 ms would end the batch.
        let_time_pass(0.6)
        yield {"n": {3}}

    with pytest.raises(blockdb.InvalidArgument):
        events.insert_many(lines(), batch=2)
    assert events.count() == 2


def test_rejected_items_are_counted_by_cause(db: blockdb.Database) -> None:
    events = db.create_collection("events", schema={"required": ["n"]})
    known: list[Any] = [(f"e-{n}", {"n": n}) for n in range(150)]
    events.insert_many(known)
    others: list[Any] = [("e-1", {"n": -1}), ("new", {}), ("set", {"n": {1}})]
    result = events.insert_many(known + others, on_error="skip")
    assert {each.cause: each.count for each in result.causes} == {
        "duplicate_key": 1,
        "identical": 150,
        "invalid_argument": 1,
        "schema_violation": 1,
    }
    assert result.rejected == 153


def test_an_asynchronous_generator_is_a_source() -> None:
    async def numbers(count: int, fails: bool) -> AsyncIterator[dict[str, int]]:
        for n in range(count):
            yield {"n": n}
        if fails:
            raise LookupError("the source has failed")

    async def main() -> None:
        async with aio.open(":memory:") as db:
            events = await db.create_collection("events")
            assert (await events.insert_many(numbers(2500, False))).inserted == 2500
            with pytest.raises(LookupError, match="the source has failed") as raised:
                await events.insert_many(numbers(1001, True))
            stored = await events.count() - 2500
            assert raised.value.__notes__ == [f"{stored} items were inserted before"]

    asyncio.run(main())


def test_a_transaction_updates_and_inserts_like_a_collection(db: blockdb.Database) -> None:
    counters = db.create_collection("counters", revisions=True)
    with db.transaction() as tx:
        own = tx["counters"]
        assert own.insert_many([("a", {"n": 1}), ("b", {"n": 2})]) == ["a", "b"]
        own.update("a", lambda it: {"n": it["n"] + 10})
        own.update("c", lambda it: {"n": it["n"] + 1}, {"n": 0})
        assert own.get_or_insert("b", {"n": 9})["n"] == 2
        assert own.get_or_insert("d", {"n": 9})["n"] == 9
        assert counters.count() == 0
    assert {each.key: each["n"] for each in counters.scan()} == {"a": 11, "b": 2, "c": 1, "d": 9}


def test_an_erased_key_is_not_in_its_collection(db: blockdb.Database) -> None:
    events = db.create_collection("events")
    events.insert({}, key="e-1")
    events.erase("e-1", reason="request 17")
    assert "e-1" not in events
    with db.transaction() as tx:
        assert "e-1" not in tx["events"]
