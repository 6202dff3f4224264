"""Lazy results of a transaction's function keep their values, and their writes are committed."""

import asyncio
import io
import itertools
import operator
from collections.abc import AsyncGenerator, Callable, Generator, Iterator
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


class Steps:
    def __init__(self, step: Step) -> None:
        self._results = map(step, range(3))

    def __iter__(self) -> Steps:
        return self

    def __next__(self) -> Any:
        return next(self._results)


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
    "class": Steps,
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


def test_an_endless_iterator_is_refused_also_if_it_does_not_write(
    db: blockdb.Database, notes: blockdb.Collection
) -> None:
    with pytest.raises(blockdb.InvalidArgument, match="more than 10,000 items"):
        db.transaction(lambda tx: (tx[notes].insert({}), itertools.count()))
    assert notes.count() == 0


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


_current: list[blockdb.Transaction] = []


def write_through_global() -> Iterator[str]:
    yield _current.pop()["notes"].insert({})


def test_an_iterator_is_read_however_it_gets_the_transaction(
    db: blockdb.Database, notes: blockdb.Collection
) -> None:
    def write(tx: blockdb.Transaction) -> Iterator[str]:
        _current.append(tx)
        return write_through_global()

    db.transaction(write)
    assert notes.count() == 1


def test_files_and_feeds_are_returned_unchanged(
    db: blockdb.Database, notes: blockdb.Collection
) -> None:
    with notes.watch() as feed:
        file = io.StringIO("a,b\n")
        assert db.transaction(lambda _: [feed, file]) == [feed, file]
        assert file.tell() == 0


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

    def keys(tx: blockdb.Transaction) -> Iterator[str]:
        attempt = next(attempts)
        yield tx[notes].insert({}, str(attempt))
        if attempt == 1:
            raise blockdb.Conflict("try again")

    assert (list(db.transaction(keys)), notes.count()) == (["2"], 1)


def test_a_generator_keeps_its_return_value(db: blockdb.Database) -> None:
    def numbers(count: int) -> Generator[int, object, str]:
        yield from range(count)
        return "end"

    with pytest.raises(StopIteration, match="end"):
        next(db.transaction(lambda _: numbers(0)))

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
        lambda notes: (asyncio.to_thread(notes.count) for _ in "a"),
        lambda notes: (map(notes.insert, [{}]) for _ in "a"),
        lambda notes: {map(notes.insert, [{}])},
        lambda notes: asynchronous(notes.insert),
        lambda notes: itertools.groupby("aab"),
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
    async def endless(tx: aio.Transaction) -> object:
        return (await tx["notes"].get("a") for _ in itertools.count())

    async def write(tx: aio.Transaction) -> tuple[Any, ...]:
        keys = (await tx["notes"].insert({}, key) for key in "ab")
        return keys, (n for n in [1, 2])

    async def fail(tx: aio.Transaction) -> object:
        return (await tx["notes"].insert({}, key) for key in "ca")

    async def forget_await(tx: aio.Transaction) -> object:
        return (tx["notes"].insert({}) for _ in "a")

    async def run() -> None:
        async with aio.open(":memory:") as db:
            notes = await db.create_collection("notes")
            keys, plain = await db.transaction(write)
            assert ([key async for key in keys], list(plain)) == (["a", "b"], [1, 2])
            with pytest.raises(blockdb.InvalidArgument, match="more than 10,000 items"):
                await db.transaction(endless)
            with pytest.raises(blockdb.DuplicateKey):
                await db.transaction(fail)
            with pytest.raises(blockdb.InvalidArgument, match="a coroutine"):
                await db.transaction(forget_await)
            assert await notes.count() == 2

    asyncio.run(run())
