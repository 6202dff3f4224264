"""A program knows whether its write is stored, and can repeat a write that it has named."""

import asyncio
import contextlib
import inspect
import os
import pickle
import signal
import sys
import warnings
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest
from conftest import Server
from feed_items import records_in
from ports import reserve_port
from waiting import NEVER_MS, wait_until

import blockdb
from blockdb import aio

SHORT_MS = 50

pauses_a_process = pytest.mark.skipif(sys.platform == "win32", reason="Windows cannot do this")


class Style:
    """Runs the same test with blocking and with awaited calls."""

    def __init__(self, package: Any, loop: asyncio.AbstractEventLoop) -> None:
        self.package, self._loop = package, loop

    def __call__(self, value: Any) -> Any:
        return self._loop.run_until_complete(value) if inspect.isawaitable(value) else value

    def function(self, body: Callable[[Any], Any]) -> Any:
        """Returns a function for `transaction`. `body` returns its only call of `tx`."""

        async def awaited(tx: Any) -> Any:
            return await body(tx)

        return awaited if self.package is aio else body


@pytest.fixture(params=[blockdb, aio], ids=["blocking", "awaiting"])
def wait(request: pytest.FixtureRequest) -> Iterator[Style]:
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        yield Style(request.param, loop)


@pytest.fixture
def remote(wait: Style, server: Server) -> Iterator[Any]:
    """A client whose own timeout never ends a call."""
    db = wait(wait.package.connect(server.url, timeout_ms=NEVER_MS))
    wait(db.create_collection("notes", revisions=True))
    yield db
    wait(db.close())


def pause(server: Server) -> None:
    server.process.send_signal(signal.SIGSTOP)
    os.waitpid(server.process.pid, os.WUNTRACED)


@contextlib.contextmanager
def resuming(server: Server) -> Iterator[None]:
    try:
        yield
    finally:
        server.process.send_signal(signal.SIGCONT)


def outcome(call: Callable[[], object]) -> tuple[bool, bool]:
    """Returns `outcome_unknown` and `retryable` of a timeout, as another process gets them."""
    with pytest.raises(blockdb.Timeout) as raised:
        call()
    error = pickle.loads(pickle.dumps(raised.value))
    return error.outcome_unknown, error.retryable


def test_a_repeat_of_a_named_write_stores_nothing(wait: Style, remote: Any) -> None:
    notes, runs = remote["notes"], []

    def add(note: dict[str, int]) -> None:
        runs.append(note)
        note["n"] += 1

    operations = [{"op": "insert", "collection": "notes", "document": {}}]
    writes: list[Callable[[], Any]] = [
        lambda: wait(notes.insert({}, request_id=UUID(int=1))),
        lambda: wait(notes.put("a", {"n": 0}, request_id="put")),
        lambda: wait(notes.update("a", add, request_id="update", timeout_ms=NEVER_MS)),
        lambda: wait(remote.run(operations, request_id="run")).results,
    ]
    first = [write() for write in writes]
    assert [write() for write in writes] == first
    assert (len(runs), wait(notes.count(all_revisions=True))) == (1, 4)

    insert = wait.function(lambda tx: tx["notes"].insert({}))
    wait(remote.transaction(insert, request_id="t"))
    with pytest.raises(blockdb.DuplicateKey) as raised:
        wait(remote.transaction(pytest.fail, request_id="t"))
    error = pickle.loads(pickle.dumps(raised.value))
    assert type(error) is blockdb.AlreadyCommitted
    assert (error.code, error.reason) == ("duplicate_key", "already_committed")


def test_a_function_that_fails_because_of_its_twin_ends_as_already_committed(
    db: blockdb.Database, events: blockdb.Collection
) -> None:
    twin = db.begin(request_id="t")

    def lose_the_race(tx: blockdb.Transaction) -> None:
        twin[events].insert({})
        twin.commit()
        raise LookupError

    with pytest.raises(blockdb.AlreadyCommitted):
        db.transaction(lose_the_race, request_id="t")


def test_two_blocks_cannot_share_a_name_by_accident() -> None:
    async def main() -> None:
        async with aio.open(":memory:") as db:
            named = db.transaction(request_id="t")
            async with named as tx:
                await tx["default"].insert({})
            with pytest.raises(blockdb.InvalidArgument, match="already entered"):
                await named.__aenter__()

    asyncio.run(main())


@pauses_a_process
def test_a_timeout_covers_the_whole_call_and_reports_its_outcome(
    wait: Style, remote: Any, server: Server
) -> None:
    notes, short = remote["notes"], {"timeout_ms": SHORT_MS}
    operations = [{"op": "insert", "collection": "notes", "document": {}}]
    with resuming(server):
        pause(server)
        assert outcome(lambda: wait(notes.insert({}, **short))) == (True, False)
        assert outcome(lambda: wait(notes.put("a", {}, request_id="p", **short))) == (True, True)
        assert outcome(lambda: wait(remote.run(operations, **short))) == (True, False)
        unsent: list[Callable[[], object]] = [
            lambda: wait(notes.get("a", **short)),
            lambda: wait(notes.count(**short)),
            lambda: wait(notes.watch(**short)),
            lambda: wait(remote.watch(**short)),
            lambda: wait(notes.update("a", pytest.fail, **short)),
            lambda: wait(notes.update("a", pytest.fail, request_id="u", **short)),
            lambda: wait(remote.transaction(pytest.fail, **short)),
        ]
        assert [outcome(call) for call in unsent] == [(False, True)] * len(unsent)


@pauses_a_process
@pytest.mark.parametrize("request_id", [None, "t"])
def test_a_commit_without_a_response_has_an_unknown_outcome(
    wait: Style, remote: Any, server: Server, request_id: str | None
) -> None:
    def begin_and_write() -> Any:
        # A busy machine can need several tries.
        with contextlib.suppress(blockdb.Timeout, blockdb.TransactionExpired):
            tx = wait(remote.begin(timeout_ms=200, request_id=request_id))
            wait(tx["notes"].insert({}))
            return tx

    tx = wait_until("a transaction has written in time", begin_and_write)
    with resuming(server):
        pause(server)
        with pytest.raises(blockdb.Timeout) as raised:
            wait(tx.commit())
        assert (raised.value.outcome_unknown, raised.value.retryable) == (True, bool(request_id))
        assert wait(tx.retry(raised.value)) is None


def test_a_write_that_waits_for_a_lock_in_this_process_is_not_stored(wait: Style) -> None:
    db = wait(wait.package.open(":memory:"))
    notes = wait(db.create_collection("notes", revisions=True))
    holder = wait(db.begin())
    wait(holder["notes"].put("a", {}))
    assert outcome(lambda: wait(notes.put("a", {}, timeout_ms=SHORT_MS))) == (False, True)
    assert outcome(lambda: wait(notes.update("a", dict, timeout_ms=SHORT_MS))) == (False, True)
    wait(holder.commit())
    assert len(wait(notes.history("a"))) == 1
    wait(db.close())


def test_an_interrupted_bulk_insert_numbers_the_items_as_its_caller_does(server: Server) -> None:
    # More items than the result lists are skipped before they reach the server.
    skipped: list[Any] = [{"n": object()}] * 150
    with blockdb.connect(server.url) as db:
        events = db.create_collection("events")

        def items() -> Iterator[Any]:
            yield from skipped
            yield from ((str(n), {}) for n in range(150, 160))
            wait_until("the first batch is stored", lambda: events.count() == 10)
            server.stop()
            yield from ((str(n), {}) for n in range(160, 200))

        with pytest.raises(blockdb.Error) as raised:
            events.insert_many(items(), batch=10, on_error="skip")
    error = pickle.loads(pickle.dumps(raised.value))
    assert error.unknown_items.start == 150 + error.inserted
    assert error.inserted <= 10 and 160 <= error.unknown_items.stop <= 200
    assert error.outcome_unknown == bool(error.unknown_items) and not error.retryable


def test_a_temporary_error_of_the_source_is_final_after_stored_items(
    events: blockdb.Collection,
) -> None:
    def items() -> Iterator[dict[str, int]]:
        yield from ({"n": n} for n in range(5))
        raise blockdb.Unavailable("the source is away")

    with pytest.raises(blockdb.Unavailable) as raised:
        events.insert_many(items(), batch=2)
    error = raised.value
    assert (error.inserted, error.retryable, blockdb.Unavailable.retryable) == (4, False, True)
    assert error.unknown_items is not None and error.unknown_items.start == 4


def test_an_error_about_an_argument_can_be_pickled(events: blockdb.Collection) -> None:
    with pytest.raises(TypeError) as raised:
        events.insert({}, request_id=17)  # type: ignore[call-overload]
    assert str(pickle.loads(pickle.dumps(raised.value))).startswith("request_id must be a str")


@dataclass
class Strict:
    n: int

    def __post_init__(self) -> None:
        if self.n < 0:
            raise ValueError("refused")


def test_a_committed_write_does_not_raise_the_error_of_its_model(wait: Style, remote: Any) -> None:
    notes = remote.collection("notes", Strict)
    # The repeat returns a record that another version of the program has written.
    wait(remote["notes"].update("a", dict, {"n": -1}, request_id="u"))
    record = wait(notes.update("a", pytest.fail, request_id="u"))
    assert (record.revision, record.stored) == (1, {"n": -1})
    with pytest.raises(ValueError, match="refused"):
        _ = record.document

    # The database adds a default of a newer schema.
    pydantic = pytest.importorskip("pydantic")
    closed = pydantic.create_model("Closed", __config__={"extra": "forbid"})
    schema = {"properties": {"added": {"type": "integer", "default": 1}}}
    old = wait(remote.create_collection("old", closed, schema=schema, revisions=True))
    for write in (old.insert({}), old.put("a", {}), old.update("b", lambda it: it, closed())):
        assert wait(write).stored == {"added": 1}


def test_a_feed_warns_of_an_outage_and_keeps_its_cursor(wait: Style, folder: Path) -> None:
    port = reserve_port()
    servers = [Server(folder, port=port)]

    def begin() -> Any:
        with contextlib.suppress(blockdb.Timeout, blockdb.Unavailable):
            db = wait(wait.package.connect(servers[0].url, timeout_ms=200))
            return db, wait(db["events"].watch())

    try:
        with blockdb.connect(servers[0].url) as writer:
            events = writer.create_collection("events")
            db, feed = wait_until("the feed has begun in time", begin)
            events.insert_many([("a", {}), ("b", {})])
            assert [record.key for record in records_in(events.changes(after=feed.cursor))] == [
                "a",
                "b",
            ]
            assert wait(feed.next()).cursor == feed.cursor
            last = wait(feed.next())
            servers[0].stop()
            with pytest.raises(blockdb.FeedWarning), warnings.catch_warnings():
                warnings.simplefilter("error", blockdb.FeedWarning)
                wait(feed.next())
            servers.append(Server(folder, port=port))
            events.insert({}, key="c")
            assert feed.cursor == last.cursor and wait(feed.next()).key == "c"
            writer.drop_collection("events")
            assert wait(feed.next()).kind == "drop"
            with pytest.raises(blockdb.CollectionNotFound) as raised:
                wait(feed.next())
            assert raised.value.cursor == feed.cursor
            wait(db.close())
    finally:
        servers[-1].stop()


def test_the_timeout_of_a_feed_has_a_cursor_before_the_first_record(wait: Style) -> None:
    db = wait(wait.package.open(":memory:"))
    events = wait(db.create_collection("events"))

    def begin() -> Any:
        with contextlib.suppress(blockdb.Timeout):
            return wait(events.watch(timeout_ms=SHORT_MS))

    feed = wait_until("the feed has begun in time", begin)
    with pytest.raises(blockdb.Timeout) as raised:
        wait(feed.next())
    wait(events.insert({}, key="a"))
    assert wait(events.changes(after=raised.value.cursor).first()).key == "a"
    assert wait(feed.next(NEVER_MS)).key == "a"
    wait(db.close())


def test_an_ignored_schema_gives_a_warning_at_the_callers_line() -> None:
    def schema(*names: str) -> dict[str, Any]:
        return {"properties": {name: {"type": "string"} for name in names}}

    async def main() -> None:
        async with aio.open(":memory:") as db:
            for names in ("a", "ab", "a"):
                await db.create_collection("notes", schema=schema(*names), if_not_exists=True)

    with pytest.warns(blockdb.DeclarationWarning, match="set_schema") as caught:
        asyncio.run(main())
        with blockdb.open(":memory:") as db:
            for names in ("a", "ab", "a"):
                db.create_collection("notes", schema=schema(*names), if_not_exists=True)
    # The garbage collector can warn of the objects of earlier tests at any time.
    own = [each for each in caught if each.category is not ResourceWarning]
    told = [(each.filename, getattr(each.message, "code", None)) for each in own]
    assert told == [(__file__, "earlier_schema")] * 2
