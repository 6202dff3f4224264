"""Contended writes with random cancellation. `BLOCKDB_FULL=1` makes 100,000 of them."""

from __future__ import annotations

import asyncio
import os
import random
from pathlib import Path

import pytest
from conftest import Server

import blockdb
from blockdb import Closed, aio

WRITES = 100_000 if os.environ.get("BLOCKDB_FULL") == "1" else 600
CALLERS = 4


async def write(notes: aio.Collection, caller: int) -> None:
    chance = random.Random(caller)
    for number in range(WRITES // CALLERS):
        key, note = f"k-{chance.randrange(2)}", {"caller": caller, "number": number}
        if chance.random() < 0.8:
            call = asyncio.ensure_future(notes.put(key, note))
        else:
            call = asyncio.ensure_future(notes.update(key, lambda it, new=note: new, {}))  # type: ignore[misc]
        if chance.random() < 0.5:
            await asyncio.sleep(chance.choice([0, 0, 0.0005]))
            call.cancel()
        await asyncio.wait([call])
        assert call.cancelled() or call.result()["number"] == number


async def contend(db: aio.Database, is_ordered_over_keys: bool) -> None:
    notes = await db.create_collection("notes", revisions=True)
    await asyncio.gather(*(write(notes, caller) for caller in range(CALLERS)))
    orders: dict[object, list[int]] = {}
    async for record in notes.changes():
        of = (record["caller"], is_ordered_over_keys or record.key)
        orders.setdefault(of, []).append(record["number"])
    assert sum(map(len, orders.values())) > WRITES // 3
    for numbers in orders.values():
        assert numbers == sorted(set(numbers))


@pytest.mark.parametrize("place", ["folder"])
def test_a_cancelled_write_never_follows_a_later_one_of_its_caller(
    place: str, folder: Path, server: Server
) -> None:
    async def main() -> None:
        async with aio.open(folder / "db") if place == "folder" else aio.connect(server.url) as db:
            await asyncio.wait_for(contend(db, place == "folder"), 60 + WRITES / 50)

    asyncio.run(main())


def test_close_awaits_the_calls_that_were_started(folder: Path) -> None:
    async def main() -> None:
        db = await aio.open(folder / "db")
        calls = [asyncio.ensure_future(db["default"].insert({"n": n})) for n in range(200)]
        await asyncio.sleep(0)
        await db.close()
        assert len(await asyncio.gather(*calls)) == 200

    asyncio.run(main())


def test_a_cancelled_close_still_unlocks_the_folder(folder: Path) -> None:
    async def main() -> None:
        for _ in range(10):
            db = await aio.open(folder / "db")
            closing = asyncio.ensure_future(db.close())
            await asyncio.sleep(0)
            closing.cancel()
            await asyncio.wait([closing])
            with pytest.raises(Closed):
                for _ in range(3000):
                    await db.collections()
                    await asyncio.sleep(0.01)

    asyncio.run(main())


def test_a_cancelled_restore_does_not_lock_out_the_next_call(tmp_path: Path) -> None:
    with blockdb.open(tmp_path / "old") as db:
        db.create_collection("notes").insert_many({"n": n} for n in range(500))
        db.backup(tmp_path / "backup")

    async def main() -> None:
        restoring = asyncio.create_task(aio.restore(tmp_path / "backup", tmp_path / "new"))
        await asyncio.sleep(0.002)
        restoring.cancel()
        await asyncio.wait([restoring])
        async with aio.open(tmp_path / "new", create=False) as db:
            assert await db["notes"].count() == 500

    asyncio.run(main())
