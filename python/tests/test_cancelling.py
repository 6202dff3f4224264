"""Cancelled writes. `BLOCKDB_FULL=1` makes 100,000 contended ones."""

import asyncio
import contextlib
import os
import random
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from conftest import Server
from feed_items import records_in
from waiting import (
    TIMEOUT,
    let_time_pass_async,
    wait_until_async,
    yield_to_loop,
)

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
            # The call is cancelled at a random moment.
            await let_time_pass_async(chance.choice([0, 0, 0.0005]))
            call.cancel()
        await asyncio.wait([call])
        assert call.cancelled() or call.result()["number"] == number


async def contend(db: aio.Database, is_ordered_over_keys: bool) -> None:
    notes = await db.create_collection("notes", revisions=True)
    await asyncio.gather(*(write(notes, caller) for caller in range(CALLERS)))
    orders: dict[object, list[int]] = {}
    for record in records_in(await notes.changes().all()):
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
            await asyncio.wait_for(contend(db, place == "folder"), TIMEOUT + WRITES / 50)

    asyncio.run(main())


def test_close_awaits_the_calls_that_were_started(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # After a pause of the machine, `close` would take the calls for stuck.
    monkeypatch.setattr("blockdb._futures.CLOSE_PATIENCE_S", TIMEOUT)

    async def main() -> None:
        db = await aio.open(folder / "db")
        calls = [asyncio.ensure_future(db["default"].insert({"n": n})) for n in range(200)]
        await yield_to_loop()
        await db.close()
        assert len(await asyncio.gather(*calls)) == 200

    asyncio.run(main())


async def is_closed(db: aio.Database) -> bool:
    try:
        await db.collections()
    except Closed:
        return True
    return False


def test_a_cancelled_close_still_unlocks_the_folder(folder: Path) -> None:
    async def main() -> None:
        for _ in range(10):
            db = await aio.open(folder / "db")
            closing = asyncio.ensure_future(db.close())
            await yield_to_loop()
            closing.cancel()
            await asyncio.wait([closing])
            await wait_until_async("the database is closed", partial(is_closed, db))

    asyncio.run(main())


def test_a_cancelled_restore_does_not_lock_out_the_next_call(tmp_path: Path) -> None:
    with blockdb.open(tmp_path / "old") as db:
        db.create_collection("notes").insert_many({"n": n} for n in range(500))
        db.backup(tmp_path / "backup")

    async def main() -> None:
        restoring = asyncio.create_task(aio.restore(tmp_path / "backup", tmp_path / "new"))
        await yield_to_loop()
        restoring.cancel()
        await asyncio.wait([restoring])
        async with aio.open(tmp_path / "new", create=False) as db:
            assert await db["notes"].count() == 500

    asyncio.run(main())


def ended_streams(frames: bytes) -> set[int]:
    """The HTTP/2 streams whose request or response is complete in `frames` (RFC 9113, 4.1)."""
    data, headers, end_stream = 0, 1, 1
    streams = set()
    while len(frames) >= 9 + (length := int.from_bytes(frames[:3], "big")):
        if frames[3] in (data, headers) and frames[4] & end_stream:
            streams.add(int.from_bytes(frames[5:9], "big"))
        frames = frames[9 + length :]
    return streams


class Link:
    """A connection to a server that can hold back what its two ends send."""

    def __init__(self, client: asyncio.StreamWriter, server: asyncio.StreamWriter) -> None:
        self.client = client
        self.server = server
        self.is_holding = False
        self.held_requests = b""
        self.held_responses = b""

    async def relay(self, source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
        with contextlib.suppress(ConnectionError):
            while data := await source.read(65536):
                if not self.is_holding:
                    target.write(data)
                elif target is self.server:
                    self.held_requests += data
                else:
                    self.held_responses += data


@pytest.mark.parametrize("later", ["update", "erase", "put"])
def test_a_cancelled_write_that_arrives_late_is_refused(later: str, server: Server) -> None:
    links: list[Link] = []

    def count_held_requests() -> int:
        return sum(len(ended_streams(link.held_requests)) for link in links)

    async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        answers, requests = await asyncio.open_connection("127.0.0.1", urlsplit(server.url).port)
        links.append(link := Link(writer, requests))
        await asyncio.gather(link.relay(reader, requests), link.relay(answers, writer))

    async def play() -> None:
        proxy = await asyncio.start_server(accept, "127.0.0.1", 0)
        db = await aio.connect(f"http://127.0.0.1:{proxy.sockets[0].getsockname()[1]}")
        notes = await db.create_collection("notes", revisions=True)
        await notes.put("a", {"text": "first"})
        broken = links[:]
        for link in broken:
            link.is_holding = True
        call = asyncio.ensure_future(
            notes.erase("a", reason="cancelled", all_revisions=True)
            if later == "put"
            else notes.put("a", {"text": "cancelled"})
        )
        await wait_until_async("the write is sent", count_held_requests)
        [late_link] = [link for link in broken if b"cancelled" in link.held_requests]
        late_request = late_link.held_requests
        # Many more writes are cancelled after it.
        others = [asyncio.ensure_future(notes.put(f"other-{n}", {})) for n in range(50)]
        await wait_until_async("all writes are sent", lambda: count_held_requests() == 51)
        for each in [call, *others]:
            each.cancel()
            await asyncio.wait([each])
        for link in broken:
            link.client.close()
        assert await notes.count() == 1
        if later == "update":
            await notes.update("a", lambda _: {"text": "later"})
        elif later == "put":
            await notes.put("a", {"text": "later"})
        else:
            await notes.erase("a", reason="request", all_revisions=True)
        late_link.server.write(late_request)
        await wait_until_async(
            "the server has responded to the late write",
            lambda: ended_streams(late_request) <= ended_streams(late_link.held_responses),
        )
        assert await notes.count({"text": "cancelled"}) == 0
        assert await notes.count({"text": "later"}) == (later != "erase")
        await db.close()
        proxy.close()
        for link in links:
            link.server.close()
            link.client.close()

    asyncio.run(asyncio.wait_for(play(), TIMEOUT))
