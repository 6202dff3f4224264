"""Work that the package repeats or resumes by itself: aborted transactions and slow loops."""

import asyncio
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from conftest import Server
from locks import wait_for_lock_waiters_async
from ports import reserve_port
from waiting import NEVER_MS, let_time_pass

import blockdb
from blockdb import aio

Restartable = tuple[str, Callable[[], None]]
"""The URL of a server, and a function that kills it and starts it again."""


@pytest.fixture
def restartable(folder: Path) -> Iterator[Restartable]:
    port = reserve_port()
    servers = [Server(folder, port=port)]

    def restart() -> None:
        servers[-1].stop()
        servers.append(Server(folder, port=port))

    yield servers[0].url, restart
    servers[-1].stop()


def test_a_function_runs_again_after_a_restart_of_the_server(restartable: Restartable) -> None:
    url, restart = restartable
    runs: list[str] = []

    def add(document: dict[str, Any]) -> None:
        runs.append("update")
        if runs.count("update") == 1:
            restart()
        document["n"] += 1

    def insert(tx: blockdb.Transaction) -> None:
        runs.append("transaction")
        tx["counters"].insert({})
        if runs.count("transaction") == 1:
            restart()
        try:
            tx["counters"].insert({})
        except blockdb.Error as error:
            raise RuntimeError("the insert failed") from error

    with blockdb.connect(url) as db:
        counters = db.create_collection("counters", revisions=True)
        db.transaction(insert, timeout_ms=NEVER_MS)
        assert counters.update("a", add, {"n": 0}).document == {"n": 1}
        assert counters.count() == 3
    assert runs == ["transaction", "transaction", "update", "update"]


def test_a_deadlock_is_repeated_if_another_exception_has_replaced_it() -> None:
    runs: list[str] = []

    async def run() -> None:
        async with aio.open(":memory:") as db:
            notes = await db.create_collection("notes", revisions=True)
            older = await db.begin()
            await older[notes].put("a", {})
            has_lock = asyncio.Event()

            async def write(tx: aio.Transaction) -> None:
                runs.append(tx.id)
                try:
                    await tx[notes].put("b", {})
                    has_lock.set()
                    await tx[notes].put("a", {})
                except blockdb.Deadlock:
                    raise LookupError from None

            younger = asyncio.create_task(db.transaction(write))
            await has_lock.wait()
            await wait_for_lock_waiters_async(db)
            await older[notes].put("b", {})
            await older.commit()
            await younger

    asyncio.run(run())
    assert len(runs) == 2


def test_an_exception_without_an_abort_is_not_repeated(db: blockdb.Database) -> None:
    runs = []

    def fail(tx: blockdb.Transaction) -> None:
        runs.append(tx)
        raise LookupError

    with pytest.raises(LookupError):
        db.transaction(fail)
    assert len(runs) == 1


def test_a_slow_loop_on_a_server_gets_each_record_once(
    folder: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    monkeypatch.setenv("BLOCKDB_LIMITS_IDLE_MS", "1000")
    with blockdb.connect(request.getfixturevalue("server").url) as db:
        bills = db.create_collection("bills")
        # The records must not fit into the buffers between server and client.
        for n in range(200):
            bills.insert({"n": n, "scan": os.urandom(100_000)})
        seen: list[int] = []
        for record in bills.find(sort="$seq"):
            if not seen:
                let_time_pass(2.5)  # The server gives up the query.
            seen.append(record["n"])
    assert seen == list(range(200))
