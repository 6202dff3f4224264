"""BlockDB for asyncio: the names of `blockdb`, used with `await` and `async for`.

    async with blockdb.aio.open("./data") as db:
        events = await db.create_collection("events", if_not_exists=True)
        await events.insert({"user": "u1"}, key="e-1")
        async for record in events.scan(prefix="e-"):
            print(record.document)

Each call behaves like its blocking counterpart. A call that waits for a lock, for news or for a
server needs no thread. A cancelled call writes everything or nothing.
"""

import os
from collections.abc import Mapping
from datetime import date, datetime

import blockdb
from blockdb import _folders, _native, results
from blockdb._calls import start, whole
from blockdb.aio.collection import Collection
from blockdb.aio.database import Database, Opening
from blockdb.aio.feeds import Changes, Watch
from blockdb.aio.records import Find, Records
from blockdb.aio.transaction import Transaction, TransactionCollection
from blockdb.excel import read_excel
from blockdb.opening import opened
from blockdb.parquet import read_parquet
from blockdb.periods import _period, _reported, _text
from blockdb.receipts import check, check_answer, unpack

__all__ = [
    "Changes",
    "Collection",
    "Database",
    "Find",
    "Records",
    "Transaction",
    "TransactionCollection",
    "Watch",
    "check",
    "check_answer",
    "check_period",
    "connect",
    "open",
    "read_excel",
    "read_parquet",
    "repair",
    "restore",
    "unpack",
    "verify_backup",
]


def open(
    path: str | os.PathLike[str],
    *,
    create: bool = True,
    read_only: bool = False,
    durability: str = "sync",
    memory_mb: int = 256,
    verifier_key: str | None = None,
    state: str | os.PathLike[str] | None = None,
    wait_ms: int = 0,
    master_key: str | None = None,
    shared: bool = False,
    backup: str | os.PathLike[str] | None = None,
    backup_take_over: str | None = None,
) -> Opening:
    """Like `blockdb.open`. The result can be awaited or used with `async with`."""

    async def begin() -> blockdb.Database:
        trust = (verifier_key, state)
        options = (create, read_only, durability, memory_mb, *trust, wait_ms, master_key, shared)
        with _folders.opening(path, read_only, durability, memory_mb, master_key) as folder:
            native = start(_native.open, path, *options, backup, backup_take_over, awaited=True)
            return opened(await native, path, folder)

    return Opening(begin)


def connect(
    urls: str,
    *,
    timeout_ms: int = 30_000,
    verifier_key: str | None = None,
    state: str | os.PathLike[str] | None = None,
    token: str | None = None,
    ca: str | os.PathLike[str] | None = None,
    reads: str | None = None,
) -> Opening:
    """Like `blockdb.connect`. The result can be awaited or used with `async with`."""

    async def begin() -> blockdb.Database:
        options = (timeout_ms, verifier_key, state, token, ca, reads)
        native = await start(_native.connect, urls, *options, awaited=True)
        return blockdb.Database(native, urls)

    return Opening(begin)


async def restore(
    backup: str | os.PathLike[str],
    path: str | os.PathLike[str],
    blocks: Mapping[str, int] | None = None,
    *,
    at: datetime | str | None = None,
    erasures: str | None = None,
    undo_removals: bool = False,
) -> results.RestoreReport:
    """`blockdb.restore`"""
    chosen = list((blocks or {}).items())
    options = (chosen, at, erasures, undo_removals)
    told = await whole(start(_native.restore, backup, path, *options, awaited=True))
    return results.read(results.RestoreReport, told)


async def check_period(
    path: str | os.PathLike[str],
    *,
    since: date | str | None = None,
    until: date | str | None = None,
    time_zone: str | None = None,
    verifier_key: str | os.PathLike[str] | None = None,
    collection: str | None = None,
    export: str | os.PathLike[str] | None = None,
) -> results.PeriodReport:
    """`blockdb.check_period`"""
    period = _period(since, until, time_zone, verifier_key)
    told = await start(_native.check_period, path, *period, collection, _text(export), awaited=True)
    return _reported(told)


async def verify_backup(backup: str | os.PathLike[str]) -> results.VerifiedBackup:
    """`blockdb.verify_backup`"""
    told = await start(_native.verify_backup, backup, awaited=True)
    return results.read(results.VerifiedBackup, told)


async def repair(
    path: str | os.PathLike[str], collection: str | None = None
) -> results.RepairReport:
    """`blockdb.repair`"""
    told = await whole(start(_native.repair, path, collection, awaited=True))
    return results.read(results.RepairReport, told)
