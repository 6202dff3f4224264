"""Lazy results of a transaction's function keep their values, and their writes are committed."""

import asyncio
import contextvars
import csv
import functools
import io
import itertools
import operator
import sqlite3
from collections.abc import AsyncGenerator, Callable, Generator, Iterator
from contextlib import closing
from typing import Any, NamedTuple
from unittest import mock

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


def ignore_transaction(result: object, _: blockdb.Transaction) -> object:
    return result


async def asynchronous(step: Step) -> AsyncGenerator[object]:
    yield step(0)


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
        tx[notes].count()
        yield from range(2 * ITEMS_MAX)
        yield tx[notes].count()

    result = db.transaction(endless)
    assert list(itertools.islice(result, 2 * ITEMS_MAX)) == [*range(2 * ITEMS_MAX)]
    with pytest.raises(blockdb.InvalidArgument, match="committed"):
        next(result)


def test_a_generator_that_writes_is_committed_as_a_whole_or_not_at_all(
    db: blockdb.Database, notes: blockdb.Collection
) -> None:
    def write_every_1000th(count: int) -> Callable[[blockdb.Transaction], object]:
        return lambda tx: (n % 1000 or tx[notes].insert({}) for n in range(count))

    with pytest.raises(blockdb.InvalidArgument, match="more than 10,000 items"):
        db.transaction(write_every_1000th(ITEMS_MAX + 1))
    assert notes.count() == 0
    db.transaction(write_every_1000th(ITEMS_MAX))
    assert notes.count() == 10


def test_a_started_generator_and_the_loop_over_a_query_are_read_too(
    db: blockdb.Database, notes: blockdb.Collection
) -> None:
    def write(tx: blockdb.Transaction) -> tuple[Iterator[str], Iterator[str]]:
        keys = (tx[notes].insert({}, key) for key in "ab")
        next(keys)
        return keys, map(operator.attrgetter("key"), tx[notes].scan())

    assert [list(keys) for keys in db.transaction(write)] == [["b"], ["a", "b"]]


def test_an_iterator_that_cannot_use_the_transaction_is_not_read(
    db: blockdb.Database, notes: blockdb.Collection
) -> None:
    for kind, container in itertools.product(ITERATORS, CONTAINERS):
        wrap, unwrap = CONTAINERS[container]
        iterator = ITERATORS[kind](lambda _: pytest.fail("the iterator was read"))
        assert (
            unwrap(db.transaction(functools.partial(ignore_transaction, wrap(iterator))))
            is iterator
        )

    def write(tx: blockdb.Transaction) -> Iterator[object]:
        return (notes[key].key for key in tx[notes].insert_many([("a", {})]))

    assert list(db.transaction(write)) == ["a"]


def test_neither_a_large_source_nor_a_context_variable_hides_what_an_iterator_uses(
    db: blockdb.Database, notes: blockdb.Collection
) -> None:
    rows: list[dict[str, Any]] = [{"tags": [[]]} for _ in range(110_000)]
    unrelated = (row for row in rows)
    assert db.transaction(lambda _: unrelated) is unrelated

    def first_rows(rows: list[Any], context: dict[str, Any]) -> Iterator[str]:
        for row in rows[:2]:
            yield context["collections"][0].insert(row)

    db.transaction(lambda tx: first_rows(rows, {"collections": [tx[notes]]}))
    assert notes.count() == 2

    current: contextvars.ContextVar[blockdb.Transaction] = contextvars.ContextVar("current")
    file = io.BytesIO()

    def write(tx: blockdb.Transaction) -> tuple[object, object]:
        current.set(tx)
        return file, (current.get()[notes].insert({}) for _ in "a")

    assert contextvars.copy_context().run(db.transaction, write)[0] is file
    assert notes.count() == 3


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


def test_a_mock_that_has_seen_the_transaction_is_returned_unchanged(db: blockdb.Database) -> None:
    service = mock.MagicMock()
    assert db.transaction(service) is service.return_value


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

    def numbers(tx: blockdb.Transaction, count: int) -> Generator[int, object, str]:
        try:
            yield from range(count)
        finally:
            ended.append(count)
        return "end"

    with pytest.raises(StopIteration, match="end"):
        next(db.transaction(lambda tx: numbers(tx, 0)))
    long = db.transaction(lambda tx: numbers(tx, 2 * ITEMS_MAX))
    assert (next(long), ended) == (0, [0])
    long.close()
    assert ended == [0, 2 * ITEMS_MAX]

    short = db.transaction(lambda tx: numbers(tx, 2))
    assert short.send(None) == 0
    with pytest.raises(blockdb.InvalidArgument, match="cannot receive a value"):
        short.send(1)


@pytest.mark.parametrize(
    "unfinished",
    [
        lambda notes: notes.find(),
        lambda notes: {"records": [notes.scan()]},
        lambda notes: (notes.scan() for _ in "a"),
        lambda notes: (asyncio.to_thread(notes.count) for _ in "a"),
        lambda notes: (map(notes.insert, [{}]) for _ in "a"),
        lambda notes: {map(notes.insert, [{}])},
        lambda notes: asynchronous(notes.insert),
    ],
)
def test_work_that_cannot_be_read_ahead_is_refused(
    db: blockdb.Database, notes: blockdb.Collection, unfinished: Callable[[object], object]
) -> None:
    def write(tx: blockdb.Transaction) -> object:
        tx[notes].insert({})
        return unfinished(tx[notes])

    with pytest.raises(blockdb.InvalidArgument, match="use the transaction after the commit"):
        db.transaction(write)
    assert notes.count() == 0


def test_an_awaited_transaction_reads_both_kinds_of_generators() -> None:
    async def numbers(tx: aio.Transaction) -> AsyncGenerator[int]:
        for n in itertools.count():
            yield n

    async def write(tx: aio.Transaction) -> tuple[Any, ...]:
        keys = (await tx["notes"].insert({}, key) for key in "ab")
        return keys, (n for n in [1, 2]), numbers(tx)

    async def fail(tx: aio.Transaction) -> object:
        return (await tx["notes"].insert({}, key) for key in "ca")

    async def forget_await(tx: aio.Transaction) -> object:
        return (tx["notes"].insert({}) for _ in "a")

    async def run() -> None:
        async with aio.open(":memory:") as db:
            notes = await db.create_collection("notes")
            keys, plain, endless = await db.transaction(write)
            assert ([key async for key in keys], list(plain)) == (["a", "b"], [1, 2])
            assert [await anext(endless) for _ in range(ITEMS_MAX + 9)] == [*range(ITEMS_MAX + 9)]
            await endless.aclose()
            with pytest.raises(blockdb.DuplicateKey):
                await db.transaction(fail)
            with pytest.raises(blockdb.InvalidArgument, match="a coroutine"):
                await db.transaction(forget_await)
            assert await notes.count() == 2

    asyncio.run(run())
