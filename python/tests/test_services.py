"""Calls through a server from programs with an event loop, and updates of records."""

import asyncio
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from conftest import Server
from feed_items import records_in
from locks import cancel_when_waiting, wait_for_lock_waiters_async
from waiting import (
    TIMEOUT,
    wait_until_async,
    yield_to_loop,
)

import blockdb
from blockdb import aio


def threads() -> int:
    return len(os.listdir("/proc/self/task"))


def test_idle_feeds_and_waiting_calls_of_a_server_need_no_threads(server: Server) -> None:
    async def run() -> None:
        async with aio.connect(server.url) as db:
            notes = await db.create_collection("notes", revisions=True)
            await notes.put("hot", {"n": 0})
            feeds = [await notes.watch() for _ in range(200)]
            news = [asyncio.ensure_future(feed.next()) for feed in feeds]
            async with db.transaction() as tx:
                await tx["notes"].put("hot", {"n": 1})
                waiting = [asyncio.ensure_future(notes.put("hot", {"n": n})) for n in range(100)]
                await wait_for_lock_waiters_async(db, 100)

                async def has_few_threads() -> bool:
                    # This call keeps the server from ending the transaction as idle.
                    await tx["notes"].get("hot")
                    return threads() < 80

                # A burst of calls starts some threads, which end when they are idle.
                await wait_until_async("the waiting calls have no threads", has_few_threads)
                assert await notes.get("hot") is not None
                assert not any(call.done() for call in waiting)
            assert len({record.revision for record in await asyncio.gather(*waiting)}) == 100
            heard = await asyncio.gather(*news)
            assert {record["n"] for record in records_in(heard)} == {1}

    asyncio.run(run())


def test_a_client_can_have_hundreds_of_feeds(server: Server) -> None:
    with blockdb.connect(server.url, timeout_ms=TIMEOUT * 1000) as db:
        events = db.create_collection("events")
        feeds = [events.watch() for _ in range(250)]
        events.insert({}, key="a")
        assert "a" in events
        heard = [feed.next(timeout_ms=TIMEOUT * 1000) for feed in feeds]
        assert {record.key for record in records_in(heard)} == {"a"}
        assert None not in heard


def test_a_cancelled_call_of_a_server_ends_at_once(server: Server) -> None:
    async def run() -> None:
        async with aio.connect(server.url) as db:
            notes = await db.create_collection("notes", revisions=True)
            async with db.transaction() as tx:
                await tx["notes"].put("hot", {"n": 1})
                # A task of its own, because a transaction must not wait for itself.
                await cancel_when_waiting(db, asyncio.create_task(notes.put("hot", {"n": 2})))

    asyncio.run(run())


@pytest.mark.parametrize("place", ["embedded", "server"])
def test_updates_take_turns_and_run_their_function_once(
    folder: Path, place: str, request: pytest.FixtureRequest
) -> None:
    server: Server | None = request.getfixturevalue("server") if place == "server" else None
    runs = []

    def add(counter: dict[str, Any]) -> None:
        runs.append(counter["n"])
        counter["n"] += 1

    with blockdb.connect(server.url) if server else blockdb.open(folder / "own") as db:
        counters = db.create_collection("counters", revisions=True)
        with ThreadPoolExecutor(20) as pool:
            keys = [f"c{n % 3}" for n in range(60)]
            list(pool.map(lambda key: counters.update(key, add, {"n": 0}), keys))
        assert [record["n"] for record in counters.scan()] == [20, 20, 20]
        assert len(runs) < 70, len(runs)
        assert counters.update("c0", lambda it: {**it, "last": True}).revision == 21
        with pytest.raises(blockdb.NotFound):
            counters.update("none", add)
        operators: Any = {"$set": {"n": 1}}
        with pytest.raises(blockdb.InvalidArgument, match="update needs a function, got dict"):
            counters.update("c0", operators)


@pytest.mark.parametrize("place", ["embedded", "server"])
def test_updates_of_tasks_take_turns(
    folder: Path, place: str, request: pytest.FixtureRequest
) -> None:
    server: Server | None = request.getfixturevalue("server") if place == "server" else None
    runs = []

    async def add(counter: dict[str, Any]) -> dict[str, Any]:
        runs.append(1)
        await yield_to_loop()
        return {"n": counter["n"] + 1}

    async def run() -> None:
        async with aio.connect(server.url) if server else aio.open(folder / "own") as db:
            counters = await db.create_collection("counters", revisions=True)
            await asyncio.gather(*(counters.update(f"c{n % 3}", add, {"n": 0}) for n in range(60)))
            assert [record["n"] async for record in counters.scan()] == [20, 20, 20]
            assert len(runs) < 70, len(runs)
            one = await counters.find_one({"n": 20}, sort="$key")
            assert one is not None and one.key == "c0"
            assert (await counters.get_or_insert("c0", {"n": 9}))["n"] == 20

    asyncio.run(run())


def test_one_of_several_callers_inserts_and_all_get_its_record(events: blockdb.Collection) -> None:
    with ThreadPoolExecutor(8) as pool:
        records = list(pool.map(lambda n: events.get_or_insert("e-9", {"n": n}), range(40)))
    assert len(set(records)) == 1
    events.create_index("by_n", "n", unique=True, sparse=True)
    with pytest.raises(blockdb.DuplicateKey):
        events.get_or_insert("e-10", {"n": records[0]["n"]})
