"""Transactions in Python: `with` blocks, functions that are retried, expiry, lock timeouts."""

import asyncio
import contextlib
import dataclasses
import signal
import sys
import threading
import time
from collections.abc import Awaitable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from conftest import Server
from locks import cancel_when_waiting, wait_for_lock_waiters, wait_for_lock_waiters_async
from waiting import (
    NEVER_MS,
    let_time_pass,
    let_time_pass_async,
)

import blockdb
from blockdb import aio


@pytest.fixture
def accounts(db: blockdb.Database) -> blockdb.Collection:
    accounts = db.create_collection("accounts", revisions=True)
    accounts.insert({"cents": 0}, key="ada")
    return accounts


def test_an_exception_discards_writes(db: blockdb.Database, accounts: blockdb.Collection) -> None:
    with pytest.raises(RuntimeError), db.transaction() as tx:
        tx["accounts"].put("ada", {"cents": 5})
        raise RuntimeError
    assert tx.state == "rolled_back"
    assert accounts["ada"].document == {"cents": 0}


def test_a_transaction_that_was_ended_explicitly_is_not_ended_again(
    db: blockdb.Database, accounts: blockdb.Collection
) -> None:
    with db.transaction() as tx:
        tx["accounts"].put("ada", {"cents": 5})
        tx.rollback()
    with db.transaction() as tx:
        tx["accounts"].put("ada", {"cents": 7})
        assert tx.commit().records[0].revision == 2
    assert accounts["ada"].document == {"cents": 7}


def test_records_are_read_by_key_as_outside(
    db: blockdb.Database, accounts: blockdb.Collection
) -> None:
    with db.transaction() as tx:
        tx["accounts"].put("bo", {"cents": 1})
        assert tx["accounts"]["bo"].document == {"cents": 1}
        assert "ada" in tx["accounts"] and "eve" not in tx["accounts"]
        with pytest.raises(blockdb.NotFound, match="no key 'eve' in 'accounts'"):
            tx["accounts"]["eve"]


def test_a_function_that_is_aborted_by_a_conflict_is_run_again(
    db: blockdb.Database, accounts: blockdb.Collection
) -> None:
    runs = []

    def add(tx: blockdb.Transaction) -> int:
        runs.append(tx.id)
        record = tx["accounts"].get("ada")
        assert record is not None
        cents: int = record.document["cents"] + 1
        tx["accounts"].put("ada", {"cents": cents})
        return cents

    with ThreadPoolExecutor(4) as threads:
        counted = [threads.submit(db.transaction, add) for _ in range(40)]
        assert sorted(each.result() for each in counted) == list(range(1, 41))
    assert accounts["ada"].document == {"cents": 40}
    assert len(runs) >= 40


def test_a_function_that_always_conflicts_fails_at_its_timeout(
    db: blockdb.Database, accounts: blockdb.Collection
) -> None:
    runs = []

    def give_way(tx: blockdb.Transaction) -> None:
        runs.append(tx)
        raise blockdb.Conflict("once more")

    begun = time.monotonic()
    with pytest.raises(blockdb.Conflict):
        db.transaction(give_way, timeout_ms=300)
    assert time.monotonic() - begun >= 0.3
    assert len(runs) >= 6


def test_a_function_runs_more_than_six_times_before_its_timeout(db: blockdb.Database) -> None:
    runs = []

    def give_way(tx: blockdb.Transaction) -> None:
        runs.append(tx)
        if len(runs) < 8:
            raise blockdb.Conflict("once more")

    db.transaction(give_way, timeout_ms=NEVER_MS)
    assert len(runs) == 8


def test_an_expired_transaction_is_not_reported_as_committed(
    db: blockdb.Database, accounts: blockdb.Collection
) -> None:
    with pytest.raises(blockdb.TransactionExpired), db.transaction(timeout_ms=50) as tx:
        tx["accounts"].put("ada", {"cents": 5})
        let_time_pass(0.3)  # The transaction expires.
    assert (tx.state, tx.committed) == ("rolled_back", None)

    def pay(tx: blockdb.Transaction) -> None:
        tx["accounts"].put("ada", {"cents": 5})
        let_time_pass(0.3)  # The transaction expires.

    with pytest.raises(blockdb.TransactionExpired):
        db.transaction(pay, timeout_ms=50)
    assert accounts["ada"].document == {"cents": 0}


def test_an_expired_awaited_transaction_is_not_reported_as_committed(folder: Path) -> None:
    async def pay(tx: aio.Transaction) -> None:
        await tx["events"].insert({"paid": True}, key="e-1")
        await let_time_pass_async(0.3)  # The transaction expires.

    async def main() -> None:
        async with aio.open(folder / "db") as db:
            events = await db.create_collection("events")
            with pytest.raises(blockdb.TransactionExpired):
                async with db.transaction(timeout_ms=50) as tx:
                    await pay(tx)
            with pytest.raises(blockdb.TransactionExpired):
                await db.transaction(pay, timeout_ms=50)
            assert await events.get("e-1") is None

    asyncio.run(main())


def test_a_lock_timeout_that_is_caught_is_raised_again_at_the_end(
    db: blockdb.Database, accounts: blockdb.Collection
) -> None:
    holder = db.begin()
    holder["accounts"].put("ada", {"cents": 7})
    with pytest.raises(blockdb.LockTimeout, match="rolled back"):
        with db.transaction(lock_timeout_ms=20) as tx:
            tx["accounts"].put("bo", {"cents": 5})
            with pytest.raises(blockdb.LockTimeout):
                tx["accounts"].put("ada", {"cents": 5})
    holder.commit()
    assert accounts.get("bo") is None


def test_a_call_that_would_wait_for_its_own_transaction_is_refused_at_once(
    db: blockdb.Database, accounts: blockdb.Collection
) -> None:
    def calls() -> None:
        """Runs on the main thread, where a helper thread makes the calls, and on another thread."""
        other = db.begin()
        # The commit fails if a call is refused only after a wait; see `locks.py`.
        with db.transaction() as tx:
            tx["accounts"].put("ada", {"cents": 5})
            with pytest.raises(blockdb.InvalidArgument, match="own handle"):
                other["accounts"].put("ada", {"cents": 6})
            other.rollback()
            record = accounts.get("ada")
            assert record is not None and record.document != {"cents": 6}

    calls()
    with ThreadPoolExecutor(1) as threads:
        threads.submit(calls).result()
    assert accounts["ada"].document == {"cents": 5}


def test_a_server_refuses_a_call_that_would_wait_for_its_own_transaction(server: Server) -> None:
    with blockdb.connect(server.url) as db:
        accounts = db.create_collection("accounts", revisions=True)
        other = db.begin()
        # The commit fails if a call is refused only after a wait; see `locks.py`.
        with db.transaction() as tx:
            tx["accounts"].put("ada", {"cents": 5})
            with pytest.raises(blockdb.InvalidArgument, match="own handle"):
                other["accounts"].put("ada", {"cents": 6})
        assert accounts["ada"].document == {"cents": 5}


def test_a_server_does_not_commit_a_transaction_that_has_expired(server: Server) -> None:
    with blockdb.connect(server.url) as db:
        events = db.create_collection("events")
        with pytest.raises(blockdb.TransactionExpired), db.transaction(timeout_ms=200) as tx:
            tx["events"].insert({"paid": True}, key="e-1")
            let_time_pass(0.3)  # The transaction expires.
        assert events.get("e-1") is None


def test_an_awaited_write_is_refused_in_its_own_transaction_and_waits_in_another_task(
    folder: Path,
) -> None:
    async def main() -> None:
        async with aio.open(folder / "db") as db:
            accounts = await db.create_collection("accounts", revisions=True)

            async def pay(tx: aio.Transaction) -> None:
                await tx["accounts"].put("ada", {"cents": 5})
                with pytest.raises(blockdb.InvalidArgument, match="inside of a transaction"):
                    await accounts.put("ada", {"cents": 6})

            # The commit fails if a call is refused only after a wait; see `locks.py`.
            async with db.transaction() as tx:
                await pay(tx)
                # The transaction does not wait for the other task, so that task may wait for the
                # lock.
                other = asyncio.create_task(accounts.put("ada", {"cents": 8}))
                await wait_for_lock_waiters_async(db)
            assert (await other).revision == 2
            await db.transaction(pay)
            assert len(await accounts.history("ada")) == 3

    asyncio.run(main())


def test_contended_functions_all_commit(db: blockdb.Database, accounts: blockdb.Collection) -> None:
    names = [f"a{number}" for number in range(4)]
    for name in names:
        accounts.put(name, {"cents": 100})

    def transfer(number: int) -> None:
        source, target = names[number % 4], names[(number + 1 + number % 3) % 4]

        def move(tx: blockdb.Transaction) -> None:
            cents = [tx["accounts"][name].document["cents"] for name in (source, target)]
            tx["accounts"].put(source, {"cents": cents[0] - 1})
            tx["accounts"].put(target, {"cents": cents[1] + 1})

        db.transaction(move)

    with ThreadPoolExecutor(8) as threads:
        list(threads.map(transfer, range(400)))
    assert sum(accounts[name].document["cents"] for name in names) == 400


def test_a_thread_of_a_pool_can_wait_for_a_transaction_that_it_began_for_another_request(
    db: blockdb.Database, accounts: blockdb.Collection
) -> None:
    """FastAPI runs a dependency with `yield` in this way."""
    anyio = pytest.importorskip("anyio")

    def waits_for_itself() -> None:
        with db.transaction() as own:
            own[accounts].put("ada", {"cents": 3})
            accounts.put("ada", {"cents": 4})

    async def requests() -> None:
        tx = db.transaction()
        await anyio.to_thread.run_sync(tx.__enter__)
        tx[accounts].put("ada", {"cents": 1})
        other = asyncio.ensure_future(anyio.to_thread.run_sync(accounts.put, "ada", {"cents": 2}))
        await asyncio.to_thread(wait_for_lock_waiters, db)
        await anyio.to_thread.run_sync(tx.__exit__, None)
        assert (await other).revision == 3
        with pytest.raises(blockdb.InvalidArgument, match="inside of a transaction"):
            await anyio.to_thread.run_sync(waits_for_itself)

    asyncio.run(requests())


def test_an_inner_with_statement_does_not_commit_a_part(
    db: blockdb.Database, accounts: blockdb.Collection
) -> None:
    def helper(tx: blockdb.Transaction, key: str) -> None:
        with tx:
            tx[accounts].insert({}, key=key)

    def keys(tx: blockdb.Transaction) -> Iterator[str]:
        with tx:
            yield from (each.key for each in tx[accounts].scan())

    with pytest.raises(ZeroDivisionError), db.transaction() as tx:
        helper(tx, "bob")
        raise ZeroDivisionError
    with pytest.raises(blockdb.InvalidArgument, match="rolled back"), db.transaction() as tx:
        helper(tx, "bob")
        with pytest.raises(blockdb.DuplicateKey):
            helper(tx, "ada")
    assert accounts.count() == 1
    with db.transaction() as tx:
        helper(tx, "bob")
        helper(tx, "eve")
        unfinished = keys(tx)
        assert next(unfinished) == "ada"
    assert accounts.count() == 3


def test_the_outermost_statement_commits_while_an_inner_one_is_open() -> None:
    async def run() -> None:
        async with aio.open(":memory:") as db, contextlib.AsyncExitStack() as inner:
            notes = await db.create_collection("notes")
            async with await db.begin() as tx:
                await inner.enter_async_context(tx)
                await tx[notes].insert({})
            assert await notes.count() == 1

    asyncio.run(run())


def test_a_collection_of_another_database_is_refused(
    db: blockdb.Database, accounts: blockdb.Collection, tmp_path: Path, server: Server
) -> None:
    db.backup(tmp_path / "backup")
    blockdb.restore(tmp_path / "backup", tmp_path / "copy")
    others = [blockdb.open(":memory:"), blockdb.open(tmp_path / "copy")]
    for other in [*others, blockdb.connect(server.url)]:
        with other, db.transaction() as tx:
            with pytest.raises(blockdb.InvalidArgument, match="another database"):
                tx[other["accounts"]].insert({})
    assert accounts.count() == 1


def test_updates_of_one_key_in_two_threads_of_a_transaction_are_refused(
    db: blockdb.Database, accounts: blockdb.Collection
) -> None:
    with ThreadPoolExecutor(1) as pool, db.transaction() as tx:

        def meanwhile(_: object) -> None:
            pool.submit(tx[accounts].update, "ada", lambda _: {"cents": 1}).result()

        with pytest.raises(blockdb.InvalidArgument, match="already updating"):
            tx[accounts].update("ada", meanwhile)
        tx[accounts].update("ada", lambda _: {"cents": 2})
    assert accounts["ada"]["cents"] == 2


@pytest.mark.parametrize(
    "refusal", ["rolled back", "already updating", "a coroutine", "a Task", "a _GatheringFuture"]
)
def test_an_awaited_transaction_commits_no_part(refusal: str) -> None:
    async def add(tx: aio.Transaction) -> None:
        await tx["accounts"].update("ada", lambda it: {"n": it["n"] + 1}, {"n": 0})

    async def pay(tx: aio.Transaction) -> object:
        await add(tx)
        if refusal == "rolled back":
            with pytest.raises(KeyError):
                async with tx:
                    raise KeyError
            return None
        if refusal == "already updating":
            return await tx["accounts"].update("ada", lambda _: asyncio.create_task(add(tx)))
        if refusal == "a Task":
            return asyncio.create_task(add(tx))
        return [add(tx)] if refusal == "a coroutine" else asyncio.gather(add(tx))

    async def run() -> None:
        async with aio.open(":memory:") as db:
            accounts = await db.create_collection("accounts", revisions=True)
            with pytest.raises(blockdb.InvalidArgument, match=refusal):
                await db.transaction(pay)
            assert await accounts.count() == 0

    asyncio.run(run())


def test_an_update_cannot_return_a_part_of_its_argument(
    accounts: blockdb.Collection,
) -> None:
    accounts.put("ada", {"draft": {"first": "Ada", "last": "King", "cards": [{"n": 1}]}})
    with pytest.raises(blockdb.InvalidArgument, match="returned a part"):
        accounts.update("ada", lambda it: it["draft"])
    assert accounts.update("ada", lambda it: {**it["draft"]})["first"] == "Ada"
    with pytest.raises(blockdb.InvalidArgument, match="returned a part"):
        accounts.update("ada", lambda it: it["cards"].pop())
    renamed = accounts.update("ada", lambda it: {"name": {"first": it.pop("first")}})
    assert renamed.document == {"name": {"first": "Ada"}}
    with pytest.raises(blockdb.InvalidArgument, match="returned a part"):
        accounts.update("ada", lambda it: it.setdefault("name", {}))


def test_a_transaction_continues_after_a_failed_insert_many(
    db: blockdb.Database, accounts: blockdb.Collection
) -> None:
    items: Iterator[tuple[str, dict[str, int]]] = ((key, {}) for key in ("bob", "ada", "eve"))
    with db.transaction() as tx:
        with pytest.raises(blockdb.DuplicateKey) as raised:
            tx[accounts].insert_many(items)
        assert raised.value.__notes__[-1].endswith("before this error: 1")
        tx[accounts].insert_many(items)
    assert accounts.count() == 3


def test_an_awaited_transaction_continues_after_a_failed_insert_many() -> None:
    async def fill(tx: aio.Transaction) -> None:
        with pytest.raises(blockdb.DuplicateKey) as raised:
            await tx["accounts"].insert_many([("ada", {"n": 1}), ("ada", {"n": 2})])
        assert raised.value.__notes__[-1].endswith("before this error: 1")

    async def run() -> None:
        async with aio.open(":memory:") as db:
            accounts = await db.create_collection("accounts")
            await db.transaction(fill)
            assert await accounts.count() == 1

    asyncio.run(run())


def test_a_collection_of_another_handle_of_the_database_is_accepted(
    tmp_path: Path, server: Server
) -> None:
    pairs = [
        (blockdb.open(tmp_path / "twice"), blockdb.open(f"{tmp_path}/./twice/")),
        (blockdb.connect(server.url), blockdb.connect(f"{server.url}/")),
    ]
    for db, other in pairs:
        with db, other:
            notes = other.create_collection("notes")
            with db.transaction() as tx:
                tx[notes].insert({})
            assert notes.count() == 1
    with blockdb.connect(server.url) as db, db.transaction() as tx:
        with blockdb.open(tmp_path / "data", read_only=True) as files:
            assert tx[files["notes"]].count() == 1


def test_awaited_work_that_is_complete_at_the_commit_is_accepted() -> None:
    async def add(tx: aio.Transaction) -> str:
        async with tx:
            return await tx["accounts"].update("ada", lambda it: {"n": it["n"] + 1}, {"n": 0})

    async def pay(tx: aio.Transaction) -> list[Awaitable[str]]:
        tasks = [asyncio.create_task(add(tx)) for _ in range(3)]
        await asyncio.gather(*tasks)
        return [*tasks]

    async def run() -> None:
        async with aio.open(":memory:") as db:
            accounts = await db.create_collection("accounts", revisions=True)
            assert await asyncio.gather(*await db.transaction(pay)) == ["ada"] * 3
            assert [each["n"] async for each in accounts.scan()] == [3]

    asyncio.run(run())


@pytest.mark.parametrize("is_remote", [False, True])
def test_a_write_that_was_cancelled_while_it_waited_for_a_lock_is_not_committed(
    server: Server, is_remote: bool
) -> None:
    async def run() -> None:
        async with aio.connect(server.url) if is_remote else aio.open(":memory:") as db:
            notes = await db.create_collection("notes", revisions=True)
            holder, tx = await db.begin(), await db.begin()
            await holder[notes].put("a", {"by": "holder"})
            await cancel_when_waiting(db, asyncio.create_task(tx[notes].put("a", {"by": "late"})))
            await holder.commit()
            if is_remote:
                with pytest.raises(blockdb.InvalidArgument, match="nothing was committed"):
                    await tx.commit()
            else:
                await tx.commit()
            assert [each["by"] async for each in notes.scan()] == ["holder"]

    asyncio.run(run())


@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no SIGUSR1")
def test_an_interrupted_write_prevents_the_commit_and_a_refused_one_does_not(
    server: Server,
) -> None:
    @dataclasses.dataclass
    class Never:
        def __post_init__(self) -> None:
            raise LookupError

    def interrupt(*_: object) -> None:
        raise LookupError

    def interrupt_the_waiter() -> None:
        wait_for_lock_waiters(db)
        signal.raise_signal(signal.SIGUSR1)

    with blockdb.connect(server.url) as db, contextlib.ExitStack() as stack:
        stack.callback(signal.signal, signal.SIGUSR1, signal.signal(signal.SIGUSR1, interrupt))
        notes = db.create_collection("notes", revisions=True)
        holder, tx = db.begin(), db.begin()
        holder[notes].put("a", {"by": "holder"})
        with pytest.raises(LookupError):
            holder.collection("notes", Never).insert({})  # type: ignore[arg-type]
        with pytest.raises(LookupError):
            threading.Thread(target=interrupt_the_waiter).start()
            tx[notes].put("a", {"by": "late"})
        holder.commit()
        with pytest.raises(blockdb.InvalidArgument, match="nothing was committed"):
            tx.commit()
        assert notes["a"]["by"] == "holder"


def test_the_erasure_of_a_person_includes_a_revision_that_it_has_waited_for(
    db: blockdb.Database,
) -> None:
    schema = {"properties": {"customer": {"x-subject": True}}}
    letters = db.create_collection("letters", revisions=True, schema=schema)
    letters.put("l", {"customer": "ada", "n": 1})
    erasing = threading.Thread(target=lambda: db.erase_subject("ada", reason="request"))
    with db.transaction() as tx:
        tx["letters"].put("l", {"customer": "ada", "n": 2})
        erasing.start()
        wait_for_lock_waiters(db)
    erasing.join()
    assert letters.count({"customer": "ada"}) == 0
