"""Blocking calls do not block other threads, and end on Ctrl-C and at time limits.

Closed handles get a clear error.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from conftest import Server

import blockdb

# Other processes can delay a measurement of time, so one good attempt is enough.
ATTEMPTS = range(3)


class Ticker(threading.Thread):
    """Counts steps of a millisecond until it is stopped, and records its longest pause."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.running, self.ticks, self.pause = True, 0, 0.0

    def run(self) -> None:
        last = time.perf_counter()
        while self.running:
            time.sleep(0.001)
            now = time.perf_counter()
            self.ticks, self.pause, last = self.ticks + 1, max(self.pause, now - last), now

    def __enter__(self) -> Ticker:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.running = False
        self.join()


@pytest.fixture
def locked(db: blockdb.Database, events: blockdb.Collection) -> Iterator[blockdb.Collection]:
    """A collection in which an open transaction of another thread has locked the key `e-3`."""
    held, done = threading.Event(), threading.Event()

    def hold() -> None:
        with db.transaction() as tx:
            tx["events"].insert({}, key="e-3")
            held.set()
            done.wait()
            tx.rollback()

    holder = threading.Thread(target=hold)
    holder.start()
    held.wait()
    yield events
    done.set()
    holder.join()


def test_other_threads_run_while_a_call_waits(locked: blockdb.Collection) -> None:
    def wait() -> None:
        with pytest.raises(blockdb.Timeout):
            locked.insert({}, key="e-3", timeout_ms=500)

    def lets_others_run(run: Callable[[], None]) -> bool:
        with Ticker() as ticker:
            run()
        return ticker.ticks > 100 and ticker.pause < 0.25

    with ThreadPoolExecutor(1) as threads:
        for run in (wait, lambda: threads.submit(wait).result()):
            assert any(lets_others_run(run) for _ in ATTEMPTS)


def interrupted(call: Callable[[], Any]) -> float:
    """Interrupts a waiting call. Returns the seconds from Ctrl-C to the end of the call."""
    sent = []

    def interrupt() -> None:
        time.sleep(0.3)
        sent.append(time.perf_counter())
        os.kill(os.getpid(), signal.SIGINT)

    # The signal is ignored if the tests run in the background, so install the default handler.
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    thread = threading.Thread(target=interrupt)
    thread.start()
    try:
        with pytest.raises(KeyboardInterrupt):
            call()
        return time.perf_counter() - sent[0]
    finally:
        thread.join()
        signal.signal(signal.SIGINT, before)


def slowly() -> Iterator[dict[str, int]]:
    for n in range(1000):
        time.sleep(0.01)
        yield {"n": n}


def test_ctrl_c_ends_a_wait(db: blockdb.Database, locked: blockdb.Collection) -> None:
    waits: dict[str, Callable[[], Any]] = {
        "for a lock": lambda: locked.insert({}, key="e-3"),
        "for a lock, in a transaction": lambda: db.begin()["events"].insert({}, key="e-3"),
        "for news": lambda: next(locked.watch()),
        "for news of all": lambda: next(db.watch()),
        "for a program's own items": lambda: locked.insert_many(slowly(), batch=1000),
    }
    for name, call in waits.items():
        assert any(interrupted(call) < 0.1 for _ in ATTEMPTS), name
    assert locked.count() == 2


def test_ctrl_c_ends_a_wait_for_a_server(server: Server) -> None:
    with blockdb.connect(server.url) as db, ThreadPoolExecutor(1) as holder:
        events = db.create_collection("events")
        # A call that waits for a transaction of its own thread is refused.
        tx = holder.submit(db.begin).result()
        holder.submit(lambda: tx["events"].insert({}, key="e-1")).result()
        try:
            assert any(interrupted(lambda: events.insert({}, key="e-1")) < 0.1 for _ in ATTEMPTS)
            assert any(interrupted(lambda: next(events.watch())) < 0.1 for _ in ATTEMPTS)
        finally:
            holder.submit(tx.rollback).result()


@pytest.mark.skipif(sys.platform == "win32", reason="Windows cannot pause a process")
def test_ctrl_c_ends_a_lone_read_from_a_server_that_hangs(server: Server) -> None:
    with blockdb.connect(server.url) as db:
        events = db.create_collection("events")
        events.insert({}, key="e-1")
        reads: list[Callable[[], Any]] = [lambda: events["e-1"], events.find(limit=5).all]

        def measure(read: Callable[[], Any]) -> float:
            assert all(read() for _ in range(5))
            server.process.send_signal(signal.SIGSTOP)
            os.waitpid(server.process.pid, os.WUNTRACED)
            try:
                return interrupted(read)
            finally:
                server.process.send_signal(signal.SIGCONT)

        for read in reads:
            assert any(measure(read) < 0.1 for _ in ATTEMPTS)
        assert len(events.find(limit=5).all()) == 1


def test_a_limit_of_time_ends_a_wait(locked: blockdb.Collection) -> None:
    def insert() -> None:
        with pytest.raises(blockdb.Timeout) as raised:
            locked.insert({}, key="e-3", timeout_ms=100)
        assert raised.value.retryable

    def measure(wait: Callable[[], object]) -> float:
        begun = time.perf_counter()
        assert wait() is None
        took = time.perf_counter() - begun
        assert took >= 0.1
        return took

    assert any(measure(insert) < 0.3 for _ in ATTEMPTS)
    with locked.watch() as news:
        assert any(measure(lambda: news.next(timeout_ms=100)) < 0.3 for _ in ATTEMPTS)


def test_a_server_that_does_not_answer_is_waited_for_no_longer_than_wanted() -> None:
    begun = time.perf_counter()
    with pytest.raises((blockdb.Unavailable, blockdb.Timeout)):
        blockdb.connect("http://127.0.0.1:1", timeout_ms=300)
    assert time.perf_counter() - begun < 2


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
            waiting = threads.submit(list, news)
            time.sleep(0.1)
            news.close() if ends == "watch" else db.close()
            assert waiting.result(timeout=5) == []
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
    records = events.changes().all()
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
    done = subprocess.run(arguments, capture_output=True, text=True, timeout=30, check=False)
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
    done = events.insert_many(items, on_error="skip", batch=3)  # type: ignore[arg-type]
    assert (done.inserted, done.rejected) == (3, 4)
    assert [(error.index, error.code) for error in done.errors] == [
        (1, "invalid_argument"),
        (2, "duplicate_key"),
        (4, "invalid_argument"),
        (5, "duplicate_key"),
    ]
