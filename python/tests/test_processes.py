"""Several processes on one folder, as the workers of a web server use it."""

import asyncio
import multiprocessing
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from feed_items import records_in
from waiting import (
    TIMEOUT,
)

import blockdb
from blockdb import aio


def work(path: Path, worker: int) -> None:
    """The program of a worker."""
    with blockdb.open(path, shared=True) as db:
        for n in range(50):
            db["events"].insert({"worker": worker, "n": n})


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_workers_share_a_folder(folder: Path, method: str) -> None:
    with blockdb.open(folder / "db", shared=True) as db:
        events = db.create_collection("events")
        context: Any = multiprocessing.get_context(method)
        workers = [context.Process(target=work, args=(folder / "db", n)) for n in range(2)]
        for worker in workers:
            worker.start()
        for worker in workers:
            worker.join()
        assert [worker.exitcode for worker in workers] == [0, 0]
        found = sorted((record["worker"], record["n"]) for record in events.scan())
        assert found == [(worker, n) for worker in range(2) for n in range(50)]


def test_a_forked_process_takes_over_from_its_parent(folder: Path) -> None:
    program = """
import os, signal, sys, blockdb
db = blockdb.open(sys.argv[1], shared=True)
db["default"].insert({})
if os.fork() == 0:
    db = blockdb.open(sys.argv[1], shared=True)
    db["default"].insert({})
    os.kill(os.getppid(), signal.SIGKILL)
    db["default"].insert({})
    print(db["default"].count(), flush=True)
    db.close()
    os._exit(0)
os.wait()
"""
    arguments = [sys.executable, "-W", "ignore", "-c", program, str(folder / "db")]
    done = subprocess.run(arguments, stdout=subprocess.PIPE, text=True, timeout=TIMEOUT)
    assert (done.returncode, done.stdout) == (-9, "3\n")


def test_an_error_names_the_option_to_a_process_that_needs_the_folder_alone(folder: Path) -> None:
    program = "import sys, blockdb; blockdb.open(sys.argv[1])"
    arguments = [sys.executable, "-c", program, str(folder / "db")]
    with blockdb.open(folder / "db", shared=True):
        done = subprocess.run(arguments, capture_output=True, text=True, timeout=TIMEOUT)
        assert "blockdb.Locked" in done.stderr and "`shared`" in done.stderr, done.stderr
    with pytest.raises(blockdb.InvalidArgument):
        blockdb.open(folder / "db", shared=True, read_only=True)


def test_awaited_calls_reach_the_database_of_another_process(folder: Path) -> None:
    program = """
import sys, blockdb
with blockdb.open(sys.argv[1], shared=True) as db:
    print("open", flush=True)
    sys.stdin.read()
"""
    arguments = [sys.executable, "-c", program, str(folder / "db")]
    owner = subprocess.Popen(arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert owner.stdin is not None and owner.stdout is not None
    assert owner.stdout.readline() == b"open\n"

    async def run() -> None:
        async with aio.open(folder / "db", shared=True) as db:
            assert db.recovery is None
            events = await db.create_collection("events")
            async with events.watch() as feed:
                await events.insert({"n": 1})
                assert owner.stdin is not None
                owner.stdin.close()
                assert await asyncio.to_thread(owner.wait) == 0
                await asyncio.gather(*(events.insert({"n": n}) for n in (2, 3)))
                records = [await feed.next() for _ in range(3)]
                assert {record["n"] for record in records_in(records)} == {1, 2, 3}
            path = os.path.relpath(folder / "copy")
            assert (await db.backup(path)).collections

    asyncio.run(run())
