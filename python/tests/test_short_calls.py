"""Reads stay on the caller's thread. Signals and other tasks still get their turn."""

import asyncio
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from subprocess import check_output
from types import FrameType

import pytest
from waiting import yield_to_loop

import blockdb
from blockdb import aio

needs_timer = pytest.mark.skipif(sys.platform == "win32", reason="Windows has no interval timer")
HANDLER_RUNS = 4
"""Signals that wait for the end of a call are handled once. So this many runs were in the call."""


@contextmanager
def signals_during_count(handler: Callable[[], object]) -> Iterator[None]:
    """Sends signals all the time, and calls `handler` for those that interrupt a `count`."""

    def handle(_: int, frame: FrameType | None) -> None:
        if frame is not None and frame.f_code is blockdb.Collection.count.__code__:
            handler()

    previous = signal.signal(signal.SIGPROF, handle)
    signal.setitimer(signal.ITIMER_PROF, 0.02, 0.02)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        signal.signal(signal.SIGPROF, previous)


def longer_and_longer_counts(db: blockdb.Database) -> Iterator[Callable[[], None]]:
    """Yields calls that check their results, each with twice the records of the last."""
    texts = db.create_collection("texts", columns="-*")
    slow: list[blockdb.Filter] = [{"text": {"$regex": f"(x|y)+{it}z"}} for it in range(50)]
    total = 0
    for _ in range(10):
        added = max(total, 1000)
        texts.insert_many({"text": "xy" * 200 + "0z" * (number % 2)} for number in range(added))
        total += added

        def count(expected: int = total // 2) -> None:
            assert texts.count({"$or": slow}) == expected

        yield count
    pytest.fail("no count was long enough")


@needs_timer
def test_a_long_read_continues_after_a_handler_that_uses_the_database(
    db: blockdb.Database, events: blockdb.Collection
) -> None:
    found: list[object] = []
    with signals_during_count(lambda: found.append(events.find_one({"$key": "e-1"}))):
        for count in longer_and_longer_counts(db):
            found.clear()
            count()
            if len(found) >= HANDLER_RUNS:
                break
    assert all(it == events["e-1"] for it in found)


@needs_timer
def test_the_exception_of_a_handler_ends_a_long_read(db: blockdb.Database) -> None:
    runs: list[None] = []

    def interrupt_late() -> None:
        runs.append(None)
        if len(runs) == HANDLER_RUNS:
            raise KeyboardInterrupt

    with signals_during_count(interrupt_late), pytest.raises(KeyboardInterrupt):
        for count in longer_and_longer_counts(db):
            runs.clear()
            count()
    count()


def test_awaited_reads_that_need_no_thread_let_other_tasks_run(folder: Path) -> None:
    async def main() -> None:
        async with aio.open(folder) as db:
            events = await db.create_collection("events", indexes={"by_user": "user"})
            await events.insert({"user": "ada"})
            writer = asyncio.create_task(events.insert({"user": "ada"}))
            while await events.count({"user": "ada"}) == 1:
                assert len(await events.find({"user": "ada"}).all()) in (1, 2)
            await writer

    asyncio.run(main())


def test_a_program_without_reports_or_await_does_not_import_their_modules() -> None:
    program = """if True:
        import sys, blockdb
        events = blockdb.open(":memory:").create_collection("events", revisions=True)
        events.update(events.insert({"n": 1}).key, lambda it: None)
        events.find({"n": 1}).all()
        print([name for name in ("asyncio", "blockdb.results") if name in sys.modules])
        print(blockdb.results.CommitInfo.__name__)
    """
    assert check_output([sys.executable, "-c", program], text=True).split() == ["[]", "CommitInfo"]


@pytest.mark.parametrize("turns", range(6))
def test_a_transaction_commits_no_part_of_a_task_that_it_has_not_awaited(
    folder: Path, turns: int
) -> None:
    async def write(tx: aio.Transaction) -> None:
        for number in range(100):
            await tx["events"].get(str(number))
            await tx["events"].insert({}, key=str(number))

    async def main() -> None:
        async with aio.open(folder) as db:
            events = await db.create_collection("events")
            with pytest.raises(blockdb.InvalidArgument, match="await each call"):
                async with db.transaction() as tx:
                    task = asyncio.create_task(write(tx))
                    for _ in range(turns):
                        await yield_to_loop()
            await asyncio.gather(task, return_exceptions=True)
            assert await events.count() == 0

    asyncio.run(main())
