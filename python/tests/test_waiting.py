"""Blocking calls do not block other threads, and end on Ctrl-C and at time limits.

Closed handles get a clear error.
"""

import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from conftest import Server
from feed_items import records_in
from locks import wait_for_lock_waiters
from ports import reserve_port
from waiting import (
    NEVER_MS,
    TIMEOUT,
    wait_until,
)

import blockdb

IS_FULL = os.environ.get("BLOCKDB_FULL") == "1"


@pytest.fixture
def locked(db: blockdb.Database, events: blockdb.Collection) -> Iterator[blockdb.Collection]:
    """A collection in which an open transaction has locked the key `e-3`."""
    holder = db.begin()
    holder["events"].insert({}, key="e-3")
    yield events
    # This fails if a call has waited for its whole time; see `locks.py`.
    holder.commit()


@pytest.mark.parametrize("timeout_ms", [None, NEVER_MS])
@pytest.mark.parametrize("waiter", ["main thread", "other thread"])
def test_other_threads_run_while_a_call_waits(
    db: blockdb.Database, events: blockdb.Collection, waiter: str, timeout_ms: int | None
) -> None:
    holder = db.begin()
    holder["events"].insert({}, key="e-3")

    def wait() -> None:
        with pytest.raises(blockdb.DuplicateKey):
            events.insert({}, key="e-3", timeout_ms=timeout_ms)

    def work_and_release() -> None:
        wait_for_lock_waiters(db)
        # Each call gives up the interpreter, and needs it again.
        for _ in range(101):
            assert db.stats().waiting_for_locks == 1
        holder.commit()

    here, there = (wait, work_and_release) if waiter == "main thread" else (work_and_release, wait)
    with ThreadPoolExecutor(1) as threads:
        other = threads.submit(there)
        here()
        other.result()


def wait_for_call(thread: threading.Thread) -> None:
    """Waits until `thread` is in a call of the package. No statistic counts waits for news."""

    def is_in_call() -> bool:
        frame = sys._current_frames().get(thread.ident or 0)
        return frame is not None and frame.f_globals["__name__"].startswith("blockdb.")

    wait_until(f"{thread.name} is in a call", is_in_call)


def assert_ctrl_c_ends(call: Callable[[], Any], wait_until_blocked: Callable[[], object]) -> None:
    """Makes a call that does not end by itself. Another thread interrupts it when it is blocked."""

    def interrupt() -> float:
        try:
            wait_until_blocked()
            return time.perf_counter()
        finally:
            os.kill(os.getpid(), signal.SIGINT)

    # The signal is ignored if the tests run in the background, so install the default handler.
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with ThreadPoolExecutor(1) as threads:
            with pytest.raises(KeyboardInterrupt):
                interrupting = threads.submit(interrupt)
                call()
            ended = time.perf_counter()
            sent = interrupting.result()
    finally:
        signal.signal(signal.SIGINT, before)
    # Only the full run measures speed, because it needs a quiet machine.
    if IS_FULL:
        assert ended - sent < 0.1


def assert_ctrl_c_ends_lock_wait(db: blockdb.Database, call: Callable[[], Any]) -> None:
    assert_ctrl_c_ends(call, partial(wait_for_lock_waiters, db))
    wait_for_lock_waiters(db, 0)


def assert_ctrl_c_ends_call(call: Callable[[], Any]) -> None:
    assert_ctrl_c_ends(call, partial(wait_for_call, threading.main_thread()))


def test_ctrl_c_ends_a_wait_for_a_lock(db: blockdb.Database, locked: blockdb.Collection) -> None:
    assert_ctrl_c_ends_lock_wait(db, lambda: locked.insert({}, key="e-3"))
    assert_ctrl_c_ends_lock_wait(db, lambda: db.begin()["events"].insert({}, key="e-3"))
    assert locked.count() == 2


def test_ctrl_c_ends_a_wait_for_news(db: blockdb.Database, events: blockdb.Collection) -> None:
    for news in (events.watch(), db.watch()):
        assert_ctrl_c_ends_call(partial(next, news))


def test_ctrl_c_ends_a_wait_for_the_items_of_a_program(events: blockdb.Collection) -> None:
    has_paused = threading.Event()

    def items() -> Iterator[dict[str, int]]:
        yield from ({"n": n} for n in range(30))
        has_paused.set()
        wait_until("Ctrl-C interrupts this wait", lambda: False)

    assert_ctrl_c_ends(
        lambda: events.insert_many(items(), batch=1000),
        partial(wait_until, "the source has paused", has_paused.is_set),
    )
    assert events.count() == 2


def test_ctrl_c_ends_a_wait_for_a_server(server: Server) -> None:
    with blockdb.connect(server.url, timeout_ms=NEVER_MS) as db:
        events = db.create_collection("events")
        assert_ctrl_c_ends_call(partial(next, events.watch()))
        holder = db.begin()
        holder["events"].insert({}, key="e-1")
        assert_ctrl_c_ends_lock_wait(db, lambda: events.insert({}, key="e-1"))
        holder.commit()


@pytest.mark.skipif(sys.platform == "win32", reason="Windows cannot pause a process")
def test_ctrl_c_ends_a_lone_read_from_a_server_that_hangs(server: Server) -> None:
    with blockdb.connect(server.url, timeout_ms=NEVER_MS) as db:
        events = db.create_collection("events")
        events.insert({}, key="e-1")
        reads: list[Callable[[], Any]] = [lambda: events["e-1"], events.find(limit=5).all]
        for read in reads:
            assert all(read() for _ in range(5))
            server.process.send_signal(signal.SIGSTOP)
            os.waitpid(server.process.pid, os.WUNTRACED)
            try:
                assert_ctrl_c_ends_call(read)
            finally:
                server.process.send_signal(signal.SIGCONT)
        assert len(events.find(limit=5).all()) == 1


def test_a_limit_of_time_ends_a_wait(locked: blockdb.Collection) -> None:
    begun = time.perf_counter()
    with pytest.raises(blockdb.Timeout) as raised:
        locked.insert({}, key="e-3", timeout_ms=100)
    assert time.perf_counter() - begun >= 0.1
    assert raised.value.retryable
    with locked.watch() as news:
        begun = time.perf_counter()
        assert news.next(timeout_ms=100) is None
        assert time.perf_counter() - begun >= 0.1


def test_a_server_that_does_not_answer_is_waited_for_no_longer_than_wanted(
    db: blockdb.Database,
) -> None:
    # This transaction expires before the default timeout of the later call has passed.
    earlier = db.begin()
    with pytest.raises((blockdb.Unavailable, blockdb.Timeout)):
        blockdb.connect(f"http://127.0.0.1:{reserve_port()}", timeout_ms=300)
    earlier.commit()


def test_all_calls_fail_with_closed_after_closing(folder: Path, server: Server) -> None:
    for db in (blockdb.open(folder / "other"), blockdb.connect(server.url)):
        events = db.create_collection("events")
        events.insert({})
        news, scan = events.watch(), events.scan()
        db.close()
        db.close()
        for call in (events.count, db.stats, scan.all):
            with pytest.raises(blockdb.Closed):
                call()
        with pytest.raises(blockdb.Closed):
            events.insert({})
        assert list(news) == []


def test_closing_ends_a_watch_in_another_thread(folder: Path) -> None:
    for ends in ("watch", "database"):
        db = blockdb.open(folder / ends)
        news = db.create_collection("events").watch()
        with ThreadPoolExecutor(1) as threads:
            thread = threads.submit(threading.current_thread).result()
            waiting = threads.submit(list, news)
            wait_for_call(thread)
            news.close() if ends == "watch" else db.close()
            assert waiting.result(timeout=TIMEOUT) == []
        assert news.closed
        db.close()


def test_a_folder_can_be_opened_again_until_its_last_handle_is_closed(folder: Path) -> None:
    first = blockdb.open(folder / "data")
    # A notebook keeps the results that it shows.
    shown = first["default"].find({})
    del first
    with blockdb.open(folder / "data") as second:
        second["default"].insert({}, key="a")
        with pytest.raises(blockdb.Locked, match="durability sync, not none"):
            blockdb.open(folder / "data", durability="none")
    assert len(shown.all()) == 1
    del shown
    blockdb.open(folder / "data", durability="none").close()


def test_threads_write_at_the_same_time(events: blockdb.Collection) -> None:
    def write(thread: int) -> None:
        for n in range(200):
            events.insert({"thread": thread, "n": n})

    with ThreadPoolExecutor(8) as threads:
        list(threads.map(write, range(8)))
    records = records_in(events.changes())
    assert len(records) == 2 + 8 * 200
    for thread in range(8):
        own = [
            record.document["n"] for record in records if record.document.get("thread") == thread
        ]
        assert own == list(range(200))


def test_a_program_ends_although_it_closed_nothing(folder: Path) -> None:
    program = """
import sys, threading, blockdb
db = blockdb.open(sys.argv[1])
events = db["default"]
events.insert({}, key="a")
threading.Thread(target=events.watch().next, daemon=True).start()
print(events.count())
"""
    arguments = [sys.executable, "-c", program, str(folder / "data")]
    done = subprocess.run(arguments, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (0, "1\n", "")
    with blockdb.open(folder / "data") as db:
        assert db["default"].count() == 1


def test_a_bulk_insert_keeps_only_whole_batches(events: blockdb.Collection) -> None:
    def items(bad: Any) -> Iterator[Any]:
        yield from ({"n": n} for n in range(25))
        yield bad() if callable(bad) else bad

    def fail() -> None:
        raise RuntimeError("the program's own")

    with pytest.raises(RuntimeError, match="the program's own"):
        events.insert_many(items(fail), batch=10)
    assert events.count() == 2 + 20
    with pytest.raises(blockdb.InvalidArgument, match="it is item 25, 20 items were inserted"):
        events.insert_many(items({"n": {1}}), batch=10)
    assert events.count() == 2 + 40
    with pytest.raises(blockdb.DuplicateKey, match="it is item 25, 20 items were inserted"):
        events.insert_many(items(("e-1", {})), batch=10)
    assert events.count() == 2 + 60


def test_a_bulk_insert_reports_the_positions_of_skipped_items(events: blockdb.Collection) -> None:
    items = [{"n": 0}, {"n": {1}}, ("e-1", {}), {"n": 3}, 5, ("e-2", {}), {"n": 6}]
    done = events.insert_many(items, on_error="skip", batch=3)  # type: ignore[call-overload]
    assert (done.inserted, done.rejected) == (3, 4)
    assert [(error.index, error.code) for error in done.errors] == [
        (1, "invalid_argument"),
        (2, "duplicate_key"),
        (4, "invalid_argument"),
        (5, "duplicate_key"),
    ]
