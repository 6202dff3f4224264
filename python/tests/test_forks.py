"""Handles that were opened before a fork, as with `gunicorn --preload` and Celery."""

import asyncio
import os
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from conftest import Server
from feed_items import records_in
from waiting import (
    NEVER_MS,
    TIMEOUT,
)

import blockdb
from blockdb import aio

pytestmark = [
    pytest.mark.skipif(not hasattr(os, "fork"), reason="there is no fork here"),
    pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning"),
]
as_root = pytest.mark.skipif(
    not hasattr(os, "getuid") or os.getuid() != 0, reason="only root can act as other users"
)


def in_child(act: Callable[[], Any]) -> str:
    """Runs `act` in a forked process. Returns its result or error, or "" if it hangs."""
    reader, writer = os.pipe()
    child = os.fork()
    if child == 0:
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        signal.alarm(TIMEOUT)
        try:
            said = repr(act())
        except BaseException as error:
            said = f"{type(error).__name__}: {error}"
        os.write(writer, said.encode())
        os._exit(0)
    os.close(writer)
    with open(reader, "rb") as answer:
        said = answer.read().decode()
    os.waitpid(child, 0)
    return said


@pytest.mark.parametrize("way", ["server", "shared"])
def test_handles_connect_again_in_children_and_grandchildren(
    way: str, server: Server, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(folder)
    with blockdb.connect(server.url) if way == "server" else blockdb.open("db", shared=True) as db:
        events = db.create_collection("events")
        events.insert({"by": "parent"})

        def grandchild() -> int:
            events.insert({"by": "grandchild"})
            return events.count()

        def child() -> tuple[int, str]:
            os.chdir("/")
            # Equal request ids or keys in two children would lose a record.
            events.insert({"by": "child"})
            db.transaction(lambda tx: tx["events"].insert({"by": "transaction"}))
            return db["events"].count(), in_child(grandchild)

        assert [in_child(child), in_child(child)] == ["(3, '4')", "(6, '7')"]

        def close() -> int:
            events.count()
            db.close()
            return events.count()

        assert in_child(close).startswith("Closed: ")
        assert events.count() == 7
    assert in_child(events.count) == "Closed: the database was closed"


def test_awaited_handles_connect_again(folder: Path) -> None:
    async def begin() -> tuple[aio.Database, aio.Collection]:
        db = await aio.open(folder / "db", shared=True)
        return db, await db.create_collection("events")

    async def insert() -> int:
        await events.insert({})
        return await events.count()

    async def close() -> None:
        await db.close()

    db, events = asyncio.run(begin())
    assert in_child(lambda: asyncio.run(insert())) == "1"
    asyncio.run(close())


def test_a_read_only_handle_opens_its_folder_again(folder: Path) -> None:
    with blockdb.open(folder / "db") as db:
        db["default"].insert({})
    with blockdb.open(folder / "db", read_only=True) as db:
        assert in_child(db["default"].count) == "1"


def test_a_folder_that_is_not_shared_stays_with_the_parent(
    db: blockdb.Database, events: blockdb.Collection
) -> None:
    calls: list[Callable[[], Any]] = [
        lambda: events.get("e-1"),
        lambda: events.insert({}),
        lambda: events.insert_many([{}]),
        db.stats,
    ]
    for call in calls:
        assert "open it with shared=True" in in_child(call)
    assert in_child(db.close) == "None"
    assert events.insert({}, key="e-3").revision == 1
    assert [record.key for record in records_in(events.changes())] == ["e-1", "e-2", "e-3"]
    with blockdb.open(":memory:") as memory:
        assert "in memory cannot be shared" in in_child(memory.stats)


def test_transactions_queries_and_feeds_stay_with_the_parent(folder: Path) -> None:
    with blockdb.open(folder / "db", shared=True) as db:
        events = db.create_collection("events")
        tx, scan, news = db.begin(), events.scan(), events.watch()
        tx["events"].insert({})
        calls: list[Callable[[], Any]] = [scan.all, news.next, tx.commit]
        for call in calls:
            assert "begin another one in the child" in in_child(call)

        def drop() -> None:
            nonlocal tx, scan, news
            calls.clear()
            del tx, scan, news

        assert in_child(drop) == "None"
        tx.commit()
        assert events.count() == 1


def test_a_child_is_not_harmed_by_threads_that_waited_in_its_parent(folder: Path) -> None:
    def work(name: str) -> int:
        with blockdb.open(folder / name, durability="none") as own:
            threads = [
                threading.Thread(target=lambda: own["default"].insert({}, timeout_ms=NEVER_MS))
                for _ in range(8)
            ]
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()
            return own["default"].count()

    with blockdb.open(folder / "db") as db:
        quiet = db.create_collection("quiet")
        waiting = [threading.Thread(target=quiet.watch().next) for _ in range(8)]
        for thread in waiting:
            thread.start()
        assert [in_child(lambda: work(f"child-{os.getpid()}")) for _ in range(12)] == ["8"] * 12
        quiet.insert({})
        for thread in waiting:
            thread.join()


def test_a_child_of_the_owner_does_not_delay_a_takeover(folder: Path) -> None:
    program = """
import contextlib, os, socket, sys, blockdb

def count_named_sockets():
    count = 0
    for descriptor in range(3, 256):
        with contextlib.suppress(OSError):
            found = socket.socket(fileno=descriptor)
            count += found.family == socket.AF_UNIX and bool(found.getsockname())
            found.detach()
    return count

db = blockdb.open(sys.argv[1], shared=True)
print(flush=True)
input()
print(count_named_sockets(), flush=True)
child = os.fork()
if child == 0:
    print(count_named_sockets(), flush=True)
sys.stdin.read()
os._exit(0)
"""
    arguments = [sys.executable, "-W", "ignore", "-c", program, str(folder / "db")]
    with subprocess.Popen(arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as owner:
        assert owner.stdin is not None and owner.stdout is not None
        owner.stdout.readline()
        with blockdb.open(folder / "db", shared=True) as db:
            db["default"].insert({})
            owner.stdin.write(b"\n")
            owner.stdin.flush()
            # The owner has the socket of the folder, and a connection to this process. If the child
            # kept them open, only the failure of a ping would show that the owner has ended.
            assert int(owner.stdout.readline()) >= 2
            assert int(owner.stdout.readline()) == 0
            owner.kill()
            owner.wait()
            db["default"].insert({})
            assert db["default"].count() == 2


def as_user(user: int, group: int, act: Callable[[], Any]) -> str:
    """`in_child` for another user of the machine."""

    def change() -> Any:
        os.setgroups([])
        os.setgid(group)
        os.setuid(user)
        os.umask(0o002)
        return act()

    return in_child(change)


@as_root
def test_the_socket_has_the_rights_of_the_lock_and_guests_need_the_keys() -> None:
    with tempfile.TemporaryDirectory() as top:
        os.chown(top, 61001, 61000)
        os.chmod(top, 0o775)
        path = Path(top) / "db"

        def insert() -> int:
            with blockdb.open(path, shared=True) as db:
                db["default"].insert({})
                return db["default"].count()

        assert as_user(61001, 61000, insert) == "1"
        path.chmod(0o775)
        with blockdb.open(path, shared=True):
            assert as_user(61001, 61000, insert) == "2"
            assert "Permission denied" in as_user(61003, 61003, insert)
            assert "chmod g+r" in as_user(61002, 61000, insert)
            for key in path.glob("global_metadata/keys/*.key"):
                key.chmod(0o640)
            assert as_user(61002, 61000, insert) == "3"


DAEMON = """
import os, socket, blockdb
db = blockdb.open("db", shared=True)
events = db.create_collection("events")
if os.fork() == 0:
    os.closerange(3, 1024)
    connections = [socket.socketpair() for _ in range(30)]
    try:
        events.insert({})
    except blockdb.Unavailable as error:
        print(error, flush=True)
    os._exit(0)
os.wait()
"""


def test_a_daemon_that_has_closed_its_descriptors_is_refused(folder: Path) -> None:
    """A new connection would otherwise read from one of the daemon's own."""
    words = [sys.executable, "-c", DAEMON]
    ran = subprocess.run(words, cwd=folder, capture_output=True, text=True, timeout=TIMEOUT)
    assert "has closed the file descriptors" in ran.stdout, ran.stderr
