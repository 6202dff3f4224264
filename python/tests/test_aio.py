"""Tests cases that only occur with awaited calls: cancellation, closed loops, concurrency."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import pytest

import blockdb
from blockdb import aio


def awaits(test: Callable[[aio.Database], Awaitable[None]]) -> Callable[[Path], None]:
    """Runs the test with a database that has the collection `events`, for at most 30 seconds."""

    async def run(folder: Path) -> None:
        async with aio.open(folder / "data", durability="none") as db:
            await db.create_collection("events", revisions=True)
            await asyncio.wait_for(test(db), 30)

    def play(folder: Path) -> None:
        asyncio.run(run(folder))

    play.__name__ = test.__name__
    return play


@awaits
async def test_the_loop_runs_while_a_call_waits(db: aio.Database) -> None:
    ticks = 0

    async def tick() -> None:
        nonlocal ticks
        while True:
            await asyncio.sleep(0.001)
            ticks += 1

    ticker = asyncio.create_task(tick())
    tx = await db.begin()
    await tx["events"].insert({}, key="a")
    with pytest.raises(blockdb.Timeout):
        await db["events"].insert({}, key="a", timeout_ms=3000)
    await tx.commit()
    ticker.cancel()
    assert ticks > 50


@awaits
async def test_a_cancelled_call_that_waits_for_a_lock_has_no_effect(db: aio.Database) -> None:
    tx = await db.begin()
    await tx["events"].insert({}, key="a")
    begun = time.perf_counter()
    with pytest.raises(asyncio.TimeoutError):
        await asyncio.wait_for(db["events"].put("a", {"n": 1}), 0.1)
    # The wait for the lock would last 30 seconds.
    assert time.perf_counter() - begun < 5
    await tx.commit()
    await db["events"].put("a", {"n": 2})
    assert [record.document for record in await db["events"].history("a")] == [{}, {"n": 2}]


@awaits
async def test_a_wait_inside_a_transaction_ends_in_time(db: aio.Database) -> None:
    holder = await db.begin()
    await holder["events"].put("a", {})

    async def work() -> None:
        async with db.transaction() as tx:
            await tx["events"].put("b", {})
            await tx["events"].put("a", {})

    begun = time.perf_counter()
    with pytest.raises(asyncio.TimeoutError):
        await asyncio.wait_for(work(), 0.1)
    assert time.perf_counter() - begun < 5
    await holder.commit()
    assert await db["events"].count() == 1


@awaits
async def test_a_cancelled_bulk_insert_ends_after_its_batch(db: aio.Database) -> None:
    taken = 0

    def items() -> Iterator[dict[str, int]]:
        nonlocal taken
        while True:
            taken += 1
            time.sleep(0.001)
            yield {"n": taken}

    with pytest.raises(asyncio.TimeoutError):
        await asyncio.wait_for(db["events"].insert_many(items(), batch=10), 0.1)
    await asyncio.sleep(0.2)
    before = taken
    await asyncio.sleep(0.1)
    assert taken == before
    assert await db["events"].count() <= taken


@awaits
async def test_a_cancelled_transaction_leaves_nothing(db: aio.Database) -> None:
    begun = asyncio.Event()

    async def work() -> None:
        async with db.transaction() as tx:
            await tx["events"].insert({}, key="a")
            begun.set()
            await asyncio.sleep(60)

    task = asyncio.create_task(work())
    await begun.wait()
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert await db["events"].get("a") is None
    assert (await db["events"].insert({}, key="a")).revision == 1


def threads() -> int:
    """The number of threads of this process, including native ones."""
    return len(os.listdir("/proc/self/task")) if sys.platform == "linux" else 0


@awaits
async def test_calls_that_wait_for_a_lock_hold_up_no_other_call(db: aio.Database) -> None:
    async def add(tx: aio.Transaction) -> None:
        record = await tx["events"].get("sum")
        await tx["events"].put("sum", {"n": record.document["n"] + 1 if record else 1})

    async with db.transaction() as tx:
        await add(tx)
        waiting = [asyncio.create_task(db["events"].put("sum", {"n": 0})) for _ in range(1000)]
        await asyncio.sleep(0.2)
        # The holder may read through the database, and other calls run.
        assert await asyncio.wait_for(db["events"].get("other"), 5) is None
        await asyncio.wait_for(db["events"].put("other", {}), 5)
        assert threads() < 200
    await asyncio.gather(*waiting)
    for _ in range(10):
        await asyncio.gather(*(db.transaction(add) for _ in range(4)))
    sums = await db["events"].get("sum")
    assert sums is not None
    assert sums.document == {"n": 40}


@awaits
async def test_idle_watches_need_no_threads(db: aio.Database) -> None:
    watches = [await db["events"].watch() for _ in range(200)]
    waiting = [asyncio.create_task(watch.next()) for watch in watches]
    await asyncio.sleep(0.1)
    used = time.process_time()
    await asyncio.sleep(0.5)
    assert time.process_time() - used < 0.05
    assert threads() < 100
    await db["events"].insert({}, key="a")
    assert {record.key for record in await asyncio.gather(*waiting) if record} == {"a"}


@awaits
async def test_a_watch_that_is_cancelled_loses_nothing(db: aio.Database) -> None:
    events = db["events"]
    async with events.watch() as news:
        for n in range(20):
            waiting = asyncio.create_task(news.next())
            await asyncio.sleep(0)
            waiting.cancel()
            await events.insert({}, key=f"{n:02}")
        assert [(await news.__anext__()).key for _ in range(20)] == [f"{n:02}" for n in range(20)]
        assert await news.next(timeout_ms=50) is None
    assert [record async for record in news] == []


@awaits
async def test_records_come_in_pages(db: aio.Database) -> None:
    await db["events"].insert_many([(f"{n:05}", {"n": n}) for n in range(3000)])
    assert [r.document["n"] async for r in db["events"].scan()] == list(range(3000))
    found = db["events"].find({"n": {"$gte": 2990}}, sort="-n")
    assert [r.document["n"] async for r in found][:2] == [2999, 2998]
    assert await found.count() == 10
    first = await found.first()
    assert first is not None and first.document == {"n": 2999}


@awaits
async def test_closing_ends_a_watch_that_waits(db: aio.Database) -> None:
    news = await db["events"].watch()
    waiting = asyncio.create_task(news.next())
    await asyncio.sleep(0.05)
    await news.close()
    assert await asyncio.wait_for(waiting, 5) is None


def test_a_program_ends_although_its_loop_was_closed_over_waiting_calls(folder: Path) -> None:
    program = """
import asyncio, sys
from blockdb import aio

async def main():
    db = await aio.open(sys.argv[1], durability="none")
    events = await db.create_collection("events")
    watches = [asyncio.create_task(events.watch().next()) for _ in range(3)]
    calls = [asyncio.create_task(events.insert({})) for _ in range(100)]
    tx = await db.begin()
    await tx["events"].insert({}, key="a")
    calls += [asyncio.create_task(events.insert({}, key="a")) for _ in range(100)]
    await asyncio.sleep(0.1)

asyncio.run(main())
print("done")
"""
    arguments = [sys.executable, "-c", program, str(folder / "data")]
    begun = time.perf_counter()
    done = subprocess.run(arguments, capture_output=True, text=True, timeout=30, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (0, "done\n", "")
    assert time.perf_counter() - begun < 5


def test_a_program_ends_after_the_thread_that_delivers_the_last_result(folder: Path) -> None:
    program = """
import asyncio, os, sys, time
from blockdb import aio

class Loop(asyncio.SelectorEventLoop):
    def call_soon_threadsafe(self, *arguments, **options):
        handle = super().call_soon_threadsafe(*arguments, **options)
        time.sleep(0.05)
        os.write(1, b"delivered\\n")
        return handle

async def main():
    db = await aio.open(sys.argv[1], durability="none")
    await db.close()

loop = Loop()
loop.run_until_complete(main())
loop.close()
"""
    arguments = [sys.executable, "-c", program, str(folder / "data")]
    done = subprocess.run(arguments, capture_output=True, text=True, timeout=30, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (0, "delivered\n" * 2, "")


def test_a_database_serves_one_loop_after_another(folder: Path) -> None:
    async def opened() -> aio.Database:
        return await aio.open(folder / "data")

    async def used(db: aio.Database) -> int:
        await db["default"].insert({})
        return await db["default"].count()

    db = asyncio.run(opened())
    assert [asyncio.run(used(db)) for _ in range(3)] == [1, 2, 3]
    asyncio.run(db.close())


@awaits
async def test_a_write_that_is_not_awaited_prevents_the_commit(db: aio.Database) -> None:
    credits: list[Awaitable[str]] = []

    async def forgets(tx: aio.Transaction) -> None:
        await tx["events"].insert({"cents": -1})
        credits.append(tx["events"].insert({"cents": 1}))

    async def starts_a_task(tx: aio.Transaction) -> None:
        await tx["events"].insert({"cents": -1})
        credits.append(asyncio.ensure_future(tx["events"].put("ada", {"cents": 1})))

    for function in (forgets, starts_a_task):
        with pytest.raises(blockdb.InvalidArgument, match="await each call"):
            await db.transaction(function)
    tx = await db.begin()
    await forgets(tx)
    with pytest.raises(blockdb.InvalidArgument, match="await each call"):
        await tx.commit()
    await asyncio.gather(*credits, return_exceptions=True)
    assert await db["events"].count() == 0
