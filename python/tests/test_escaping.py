"""A write through the database inside a transaction is refused, because it would outlast it."""

import asyncio
import logging
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import blockdb
import blockdb.logging
from blockdb import aio

REFUSAL = "inside of a transaction but not a part of it"

WRITES: list[Callable[[Any], Any]] = [
    lambda db: db["notes"].insert({}),
    lambda db: db["notes"].insert({}, request_id="a", timeout_ms=60_000),
    lambda db: db["notes"].put("a", {}),
    lambda db: db["notes"].insert_many([{}]),
    lambda db: db["notes"].get_or_insert("a", {}),
    lambda db: db["notes"].update("a", lambda it: it, {}),
    lambda db: db.run([{"op": "insert", "collection": "notes", "document": {}}]),
    lambda db: db.begin(),
]


@pytest.fixture(params=["folder", "server"])
def place(request: pytest.FixtureRequest, folder: Path) -> str:
    is_folder = request.param == "folder"
    return str(folder / "notes" if is_folder else request.getfixturevalue("server").url)


def opened(package: Any, place: str) -> Any:
    return package.connect(place) if "://" in place else package.open(place)


@pytest.fixture
def db(place: str) -> Iterator[blockdb.Database]:
    with opened(blockdb, place) as db:
        db.create_collection("notes", revisions=True)
        yield db


def test_a_blocking_write_is_refused(db: blockdb.Database) -> None:
    def refuse_all(_: object) -> None:
        for write in WRITES:
            with pytest.raises(blockdb.InvalidArgument, match=REFUSAL):
                write(db)
        assert db["notes"].count() == 0

    db.transaction(refuse_all)
    with db.transaction() as tx:
        refuse_all(tx)
    db.create_collection("counters", revisions=True).update("a", refuse_all, {})
    db.transaction(lambda _: db["notes"].insert({}), read_only=True)
    assert db["notes"].count() == 1


def test_a_second_handle_of_the_folder_is_refused_too(folder: Path) -> None:
    with blockdb.open(folder / "db") as db, blockdb.open(folder / "db") as same:
        with pytest.raises(blockdb.InvalidArgument, match=REFUSAL):
            db.transaction(lambda _: same["default"].insert({}))


@pytest.mark.usefixtures("db")
def test_an_awaited_write_is_refused(place: str) -> None:
    async def main() -> None:
        async with opened(aio, place) as db:

            async def refuse_all(_: object) -> None:
                for write in WRITES:
                    with pytest.raises(blockdb.InvalidArgument, match=REFUSAL):
                        await write(db)

            await db.transaction(refuse_all)
            async with db.transaction() as tx:
                await refuse_all(tx)
            assert await db["notes"].count() == 0

    asyncio.run(main())


def test_a_write_in_a_thread_of_fastapi_is_refused(db: blockdb.Database) -> None:
    to_thread = pytest.importorskip("anyio.to_thread")
    for write in WRITES:
        with pytest.raises(blockdb.InvalidArgument, match=REFUSAL):
            asyncio.run(to_thread.run_sync(db.transaction, lambda _, write=write: write(db)))


@pytest.mark.parametrize("wait", [True, False])
def test_a_log_line_outlasts_the_rollback(db: blockdb.Database, wait: bool) -> None:
    logger = logging.Logger("payments")
    with pytest.raises(LookupError), db.transaction() as tx:
        tx["notes"].insert({})
        handler = blockdb.logging.Handler(db, wait=wait)
        logger.addHandler(handler)
        logger.error("the payment failed")
        assert handler.drain(60)
        raise LookupError
    handler.close()
    assert (db["logs"].count(), db["notes"].count()) == (1, 0)
