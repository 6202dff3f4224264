"""Lazy results of a transaction's function keep their values, and their writes are committed."""

from __future__ import annotations

import asyncio
import contextvars
import csv
import io
import itertools
import sqlite3
from collections.abc import AsyncGenerator, Callable, Generator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from typing import Any, NamedTuple

import pytest

import blockdb
from blockdb import aio

ITEMS_MAX = 10_000

Step = Callable[[int], Any]


class Pair(NamedTuple):
    label: str
    items: Any


def twice(value: object) -> list[object]:
    return [value, value]


def cycle(value: object) -> list[object]:
    parts = [value]
    parts.append(parts)
    return parts


ITERATORS: dict[str, Callable[[Step], Iterator[Any]]] = {
    "generator": lambda step: (step(n) for n in range(3)),
    "map": lambda step: map(step, range(3)),
    "filter": lambda step: filter(step, range(3)),
    "zip": lambda step: zip("abc", map(step, range(3)), strict=True),
    "enumerate": lambda step: enumerate(map(step, range(3))),
    "chain": lambda step: itertools.chain(map(step, [0]), map(step, [1, 2])),
    "islice": lambda step: itertools.islice(map(step, itertools.count()), 3),
}

# How the function wraps the iterator, and how its caller takes it out.
CONTAINERS: dict[str, tuple[Callable[[Any], Any], Callable[[Any], Any]]] = {
    "alone": (lambda it: it, lambda result: result),
    "tuple": (lambda it: (1, (it,)), lambda result: result[1][0]),
    "named tuple": (lambda it: Pair("a", it), lambda result: result.items),
    "dict": (lambda it: {"keys": [it]}, lambda result: result["keys"][0]),
    "twice": (twice, lambda result: result[1]),
    "cycle": (cycle, lambda result: result[1][0]),
}


@pytest.fixture
def notes(db: blockdb.Database) -> blockdb.Collection:
    return db.create_collection("notes")


@pytest.mark.parametrize("does_write", [False, True])
def test_a_lazy_result_has_its_values_and_its_writes_are_committed(
    db: blockdb.Database, notes: blockdb.Collection, does_write: bool
) -> None:
    for number, (kind, container) in enumerate(itertools.product(ITERATORS, CONTAINERS), 1):
        wrap, unwrap = CONTAINERS[container]

        def name(n: int, number: int = number) -> str:
            return f"{number}-{n}"

        def function(tx: blockdb.Transaction, kind: str = kind, wrap: Any = wrap) -> Any:
            write: Step = lambda n: tx[notes].insert({}, name(n))  # noqa: E731
            return wrap(ITERATORS[kind](write if does_write else name))

        result = db.transaction(function)
        assert notes.count() == (3 * number if does_write else 0), (kind, container)
        assert list(unwrap(result)) == list(ITERATORS[kind](name)), (kind, container)


def test_the_rest_stays_lazy_and_cannot_use_the_transaction(
    db: blockdb.Database, notes: blockdb.Collection
) -> None:
    def endless(tx: blockdb.Transaction) -> Iterator[int]:
        yield from range(ITEMS_MAX - 1)
        yield tx[notes].count()
        yield -1
        yield tx[notes].count()

    result = db.transaction(endless)
    assert list(itertools.islice(result, ITEMS_MAX + 1)) == [*range(ITEMS_MAX - 1), 0, -1]
    with pytest.raises(blockdb.InvalidArgument, match="committed"):
        next(result)


def test_other_iterators_are_returned_unchanged(
    db: blockdb.Database, notes: blockdb.Collection
) -> None:
    started = (n for n in range(3))
    next(started)
    with notes.watch() as feed, closing(sqlite3.connect(":memory:")) as other:
        file = io.StringIO("a,b\n")
        iterators = [feed, file, csv.reader(file), other.execute("select 1"), started]
        iterators += [iter([1]), itertools.count(), itertools.groupby("aab")]
        assert db.transaction(lambda _: list(iterators)) == iterators
        assert (file.tell(), next(started)) == (0, 1)


def test_an_error_while_reading_rolls_back(db: blockdb.Database, notes: blockdb.Collection) -> None:
    with pytest.raises(blockdb.DuplicateKey):
        db.transaction(lambda tx: (tx[notes].insert({}, key) for key in "aba"))
    assert notes.count() == 0


def test_a_conflict_while_reading_runs_the_function_again(
    db: blockdb.Database, notes: blockdb.Collection
) -> None:
    attempts = itertools.count(1)
    shared = (n for n in range(3))

    def keys(tx: blockdb.Transaction) -> Iterator[str]:
        attempt = next(attempts)
        yield tx[notes].insert({}, str(attempt))
        if attempt == 1:
            raise blockdb.Conflict("try again")

    numbers, written = db.transaction(lambda tx: (shared, keys(tx)))
    assert (list(numbers), list(written), notes.count()) == ([0, 1, 2], ["2"], 1)


def test_a_generator_keeps_its_return_value_and_is_closed(db: blockdb.Database) -> None:
    ended: list[int] = []

    def numbers(count: int) -> Generator[int, object, str]:
        try:
            yield from range(count)
        finally:
            ended.append(count)
        return "end"

    with pytest.raises(StopIteration, match="end"):
        next(db.transaction(lambda _: numbers(0)))
    long = db.transaction(lambda _: numbers(ITEMS_MAX + 1))
    assert (next(long), ended) == (0, [0])
    long.close()
    assert ended == [0, ITEMS_MAX + 1]

    short = db.transaction(lambda _: numbers(2))
    assert short.send(None) == 0
    with pytest.raises(blockdb.InvalidArgument, match="cannot receive a value"):
        short.send(1)


@pytest.mark.parametrize(
    "unfinished",
    [
        lambda notes: notes.find(),
        lambda notes: {"records": [notes.scan()]},
        lambda notes: (notes.scan() for _ in "a"),
        lambda _: map(asyncio.sleep, [0]),
    ],
)
def test_a_query_or_an_awaitable_is_refused(
    db: blockdb.Database, notes: blockdb.Collection, unfinished: Callable[[object], object]
) -> None:
    def write(tx: blockdb.Transaction) -> object:
        tx[notes].insert({})
        return unfinished(tx[notes])

    with pytest.raises(blockdb.InvalidArgument, match="use the transaction after the commit"):
        db.transaction(write)
    assert notes.count() == 0


def test_an_awaited_transaction_reads_both_kinds_of_generators() -> None:
    async def numbers() -> AsyncGenerator[int, None]:
        for n in itertools.count():
            yield n

    async def write(tx: aio.Transaction) -> tuple[Any, ...]:
        keys = (await tx["notes"].insert({}, key) for key in "ab")
        return keys, (n for n in [1, 2]), numbers()

    async def fail(tx: aio.Transaction) -> object:
        return (await tx["notes"].insert({}, key) for key in "ca")

    async def forget_await(tx: aio.Transaction) -> object:
        return (tx["notes"].insert({}) for _ in "a")

    async def run() -> None:
        async with aio.open(":memory:") as db:
            notes = await db.create_collection("notes")
            keys, plain, endless = await db.transaction(write)
            assert ([key async for key in keys], list(plain)) == (["a", "b"], [1, 2])
            assert [await anext(endless) for _ in range(ITEMS_MAX + 2)] == [*range(ITEMS_MAX + 2)]
            await endless.aclose()
            with pytest.raises(blockdb.DuplicateKey):
                await db.transaction(fail)
            with pytest.raises(blockdb.InvalidArgument, match="a coroutine"):
                await db.transaction(forget_await)
            assert await notes.count() == 2

    asyncio.run(run())


# Each gets the database and the collection that the transaction writes.
BLIND_CALLS: dict[str, Callable[[Any, Any], Any]] = {
    "get": lambda _, notes: notes.get("a"),
    "insert": lambda _, notes: notes.insert({}),
    "count": lambda db, _: db["notes"].count(),
    "query": lambda _, notes: notes.find().all(),
    "by name": lambda _, notes: notes.stats(),
    "other transaction": lambda _, notes: notes.update("b", dict, {}),
    "database": lambda db, _: db.collections(),
    "database query": lambda db, _: db.changes().all(),
    "database by name": lambda db, _: db.stats(),
}


@pytest.mark.parametrize("does_catch", [False, True])
@pytest.mark.parametrize("call", BLIND_CALLS)
def test_a_call_that_would_miss_the_writes_rolls_back(call: str, does_catch: bool) -> None:
    caught = [blockdb.InvalidArgument] if does_catch else []
    refusal = r"outside its transaction.*use tx"

    def read(tx: blockdb.Transaction) -> Iterator[object]:
        yield tx["notes"].insert({}, "a")
        with suppress(*caught):
            yield BLIND_CALLS[call](db, notes)

    with blockdb.open(":memory:") as db:
        notes = db.create_collection("notes", revisions=True)
        with pytest.raises(blockdb.InvalidArgument, match=refusal):
            db.transaction(read)
        assert notes.count() == 0

    async def run() -> None:
        async def read() -> AsyncGenerator[object, None]:
            with suppress(*caught):
                yield await asyncio.gather(BLIND_CALLS[call](db, notes))

        async def write(tx: aio.Transaction) -> object:
            await tx["notes"].put("a", {})
            return read()

        async with aio.open(":memory:") as db:
            notes = await db.create_collection("notes", revisions=True)
            with pytest.raises(blockdb.InvalidArgument, match=refusal):
                await db.transaction(write)
            assert await notes.count() == 0

    asyncio.run(run())


def test_a_query_from_before_the_reading_is_refused_too(
    db: blockdb.Database, notes: blockdb.Collection
) -> None:
    with pytest.raises(blockdb.InvalidArgument, match="outside its transaction"):
        db.transaction(lambda tx: (tx[notes].insert({}), map(str, notes.scan())))


def test_a_feed_is_refused_and_stays_open(db: blockdb.Database, notes: blockdb.Collection) -> None:
    with notes.watch() as feed:
        with pytest.raises(blockdb.InvalidArgument, match="reads a feed"):
            db.transaction(lambda _: (record for record in feed))
        notes.insert({}, "a")
        assert next(feed).key == "a"

    async def run() -> None:
        async def follow(_: aio.Transaction) -> object:
            return (record async for record in watch)

        async with aio.open(":memory:") as db:
            notes = await db.create_collection("notes")
            async with notes.watch() as watch:
                with pytest.raises(blockdb.InvalidArgument, match="reads a feed"):
                    await db.transaction(follow)
                await notes.insert({}, "a")
                assert (await anext(watch)).key == "a"

    asyncio.run(run())


def test_calls_that_miss_no_writes_work(db: blockdb.Database, notes: blockdb.Collection) -> None:
    others = db.create_collection("others", revisions=True)

    def read(tx: blockdb.Transaction) -> Iterator[object]:
        yield notes.count(), len(db.collections())
        tx[notes].insert({}, "a")
        yield len(tx[notes].scan().all()), others.update("a", dict, {}).key, others.stats() is None
        yield elsewhere.create_collection("notes").count()
        yield threads.submit(contextvars.Context().run, notes.count).result()

    with blockdb.open(":memory:") as elsewhere, ThreadPoolExecutor() as threads:
        assert list(db.transaction(read)) == [(0, 2), (1, "a", False), 0, 0]


def test_a_result_stays_lazy_after_a_commit_by_the_function(
    db: blockdb.Database, notes: blockdb.Collection
) -> None:
    def write(tx: blockdb.Transaction) -> Iterator[str]:
        tx[notes].insert({}, "a")
        tx.commit()
        return (notes[key].key for key in "a")

    assert list(db.transaction(write)) == ["a"]


def test_other_tasks_and_later_calls_are_not_refused() -> None:
    async def run() -> None:
        is_reading, is_committed = asyncio.Event(), asyncio.Event()

        async def count_after(event: asyncio.Event) -> int:
            await event.wait()
            return await notes.count()

        async def read() -> AsyncGenerator[int, None]:
            tasks.append(asyncio.create_task(count_after(is_committed)))
            is_reading.set()
            yield await tasks[0]

        async def write(tx: aio.Transaction) -> AsyncGenerator[int, None]:
            await tx["notes"].insert({})
            return read()

        async with aio.open(":memory:") as db:
            notes = await db.create_collection("notes")
            tasks = [asyncio.create_task(count_after(is_reading))]
            assert [count async for count in await db.transaction(write)] == [0]
            is_committed.set()
            assert await tasks[1] == 1

    asyncio.run(run())
