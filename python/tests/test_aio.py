"""Tests cases that only occur with awaited calls: cancellation, closed loops, concurrency."""

import asyncio
import gc
import os
import subprocess
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import pytest
from feed_items import record_of, records_in
from locks import cancel_when_waiting, wait_for_lock_waiters_async
from waiting import (
    NEVER_MS,
    TIMEOUT,
    let_time_pass_async,
    wait_until_async,
    yield_to_loop,
)

import blockdb
from blockdb import aio


def awaits(test: Callable[[aio.Database], Awaitable[None]]) -> Callable[[Path], None]:
    """Runs the test with a database that has the collection `events`, and ends it if it hangs."""

    async def run(folder: Path) -> None:
        async with aio.open(folder / "data", durability="none") as db:
            await db.create_collection("events", revisions=True)
            await asyncio.wait_for(test(db), TIMEOUT)

    def play(folder: Path) -> None:
        asyncio.run(run(folder))

    play.__name__ = test.__name__
    return play


@awaits
async def test_the_loop_runs_while_a_call_waits(db: aio.Database) -> None:
    holder = await db.begin()
    await holder["events"].insert({}, key="a")
    waiter = asyncio.create_task(db["events"].insert({"n": 1}, key="a", timeout_ms=NEVER_MS))
    # Only this task can see the wait and end it.
    await wait_for_lock_waiters_async(db)
    with pytest.raises(blockdb.Timeout):
        await db["events"].insert({}, key="a", timeout_ms=50)
    assert not waiter.done()
    await holder.rollback()
    assert (await waiter).document == {"n": 1}


@awaits
async def test_a_cancelled_call_that_waits_for_a_lock_has_no_effect(db: aio.Database) -> None:
    tx = await db.begin()
    await tx["events"].insert({}, key="a")
    await cancel_when_waiting(db, asyncio.create_task(db["events"].put("a", {"n": 1})))
    await tx.commit()
    await db["events"].put("a", {"n": 2})
    assert [record.document for record in await db["events"].history("a")] == [{}, {"n": 2}]


@awaits
async def test_a_wait_inside_a_transaction_ends_when_it_is_cancelled(db: aio.Database) -> None:
    holder = await db.begin()
    await holder["events"].put("a", {})

    async def work() -> None:
        async with db.transaction() as tx:
            await tx["events"].put("b", {})
            await tx["events"].put("a", {})

    await cancel_when_waiting(db, asyncio.create_task(work()))
    await holder.commit()
    assert await db["events"].count() == 1


@awaits
async def test_a_cancelled_bulk_insert_ends_after_its_batch(db: aio.Database) -> None:
    taken = 0
    is_cancelled = threading.Event()
    is_released = threading.Event()

    def items() -> Iterator[dict[str, int]]:
        nonlocal taken
        try:
            while True:
                taken += 1
                if taken == 25:
                    is_cancelled.wait(TIMEOUT)
                yield {"n": taken}
        finally:
            is_released.set()

    def has_ended() -> bool:
        # The exception of the cancelled task refers to the generator in a cycle.
        gc.collect()
        return is_released.is_set()

    task = asyncio.create_task(db["events"].insert_many(items(), batch=10))
    await wait_until_async("the insert is in its third batch", lambda: taken == 25)
    task.cancel()
    await asyncio.wait([task])
    assert task.cancelled()
    del task
    is_cancelled.set()
    await wait_until_async("the insert has released its generator", has_ended)
    assert taken == 25
    assert await db["events"].count() == 20


@awaits
async def test_a_cancelled_transaction_leaves_nothing(db: aio.Database) -> None:
    begun = asyncio.Event()

    async def work() -> None:
        async with db.transaction() as tx:
            await tx["events"].insert({}, key="a")
            begun.set()
            await asyncio.Event().wait()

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
        await wait_for_lock_waiters_async(db, 1000)
        # The holder may read through the database, and other calls run.
        assert await db["events"].get("other") is None
        await asyncio.create_task(db["events"].put("other", {}))
        # On a busy machine, a burst of calls starts more threads. They end when they are idle.
        await wait_until_async("the waiting calls have no threads", lambda: threads() < 200)
    await asyncio.gather(*waiting)
    for _ in range(10):
        await asyncio.gather(*(db.transaction(add) for _ in range(4)))
    sums = await db["events"].get("sum")
    assert sums is not None
    assert sums.document == {"n": 40}


async def begin_waits(db: aio.Database) -> None:
    """Returns when the tasks that were created for `Watch.next` have begun their native calls."""
    # Each of these tasks creates another one, which starts the call.
    await yield_to_loop()
    await yield_to_loop()
    # Threads take calls in the order of their start.
    await db.stats()


@awaits
async def test_idle_watches_need_no_threads(db: aio.Database) -> None:
    watches = [await db["events"].watch() for _ in range(200)]
    waiting = [asyncio.create_task(watch.next()) for watch in watches]
    await begin_waits(db)
    await wait_until_async("the watches have no threads", lambda: threads() < 100)
    # This measures processor time, which a busy machine does not increase.
    used = time.process_time()
    await let_time_pass_async(0.5)
    assert time.process_time() - used < 0.05
    await db["events"].insert({}, key="a")
    assert {record.key for record in records_in(await asyncio.gather(*waiting))} == {"a"}


@awaits
async def test_a_watch_that_is_cancelled_loses_nothing(db: aio.Database) -> None:
    events = db["events"]
    async with events.watch() as news:
        for n in range(20):
            waiting = asyncio.create_task(news.next())
            await yield_to_loop()
            waiting.cancel()
            await events.insert({}, key=f"{n:02}")
        assert [record_of(await anext(news)).key for _ in range(20)] == [
            f"{n:02}" for n in range(20)
        ]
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
    await begin_waits(db)
    await news.close()
    assert await waiting is None


def run_program(program: str, folder: Path) -> subprocess.CompletedProcess[str]:
    """Runs a program that can import the modules of the tests. Its argument is a new database."""
    arguments = [sys.executable, "-c", program, str(folder / "data")]
    tests = Path(__file__).parent
    return subprocess.run(arguments, cwd=tests, capture_output=True, text=True, timeout=TIMEOUT)


def test_a_program_ends_although_its_loop_was_closed_over_waiting_calls(folder: Path) -> None:
    program = """
import asyncio, atexit, sys
# This runs after the exit handlers of the package. If they waited for the calls, the transaction
# would have expired.
atexit.register(lambda: print(tx.state))
from blockdb import aio
from waiting import wait_until_async

async def main():
    global tx

    async def are_waiting():
        return (await db.stats()).waiting_for_locks == 100

    db = await aio.open(sys.argv[1], durability="none")
    events = await db.create_collection("events")
    watches = [asyncio.create_task(events.watch().next()) for _ in range(3)]
    calls = [asyncio.create_task(events.insert({})) for _ in range(100)]
    tx = await db.begin()
    await tx["events"].insert({}, key="a")
    calls += [asyncio.create_task(events.insert({}, key="a")) for _ in range(100)]
    await wait_until_async("100 calls wait for the lock", are_waiting)

asyncio.run(main())
"""
    done = run_program(program, folder)
    assert (done.returncode, done.stdout, done.stderr) == (0, "active\n", "")


def test_a_program_ends_after_the_thread_that_delivers_the_last_result(folder: Path) -> None:
    program = """
import asyncio, os, sys
from blockdb import aio
from waiting import let_time_pass

class Loop(asyncio.SelectorEventLoop):
    def call_soon_threadsafe(self, *arguments, **options):
        handle = super().call_soon_threadsafe(*arguments, **options)
        # The thread is slow, so that the main thread reaches the end of the program first.
        let_time_pass(0.05)
        os.write(1, b"delivered\\n")
        return handle

async def main():
    db = await aio.open(sys.argv[1], durability="none")
    await db.close()

loop = Loop()
loop.run_until_complete(main())
loop.close()
"""
    done = run_program(program, folder)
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
