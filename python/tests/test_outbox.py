"""The example of an outbox stores each committed event once."""

import runpy
import signal
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
from feed_items import records_in

import blockdb

EXAMPLE = Path(__file__).parents[1] / "examples/outbox.py"

# Runs the relay, and kills it when a number of inserts have returned.
KILLED = """
import itertools, os, runpy, signal, sys, blockdb
insert, counter, last = blockdb.Collection.insert, itertools.count(1), int(sys.argv[2])
def counted(*arguments, **named):
    insert(*arguments, **named)
    if next(counter) == last:
        os.kill(os.getpid(), signal.SIGKILL)
blockdb.Collection.insert = counted
runpy.run_path(sys.argv[1])["main"](["relay", "shop.sqlite", "trail"])
"""


def test_each_committed_event_is_stored_once_although_the_relay_is_killed(folder: Path) -> None:
    def run(*arguments: object) -> int:
        return subprocess.run([sys.executable, *map(str, arguments)], cwd=folder).returncode

    pay = runpy.run_path(str(EXAMPLE))["pay"]
    assert run(EXAMPLE, "pay", "shop.sqlite", "ada", 0) == 0
    with closing(sqlite3.connect(folder / "shop.sqlite")) as shop:
        for cents in range(1, 20):
            pay(shop, "ada", cents)
        # The event of this payment cannot be written, so the payment is rolled back.
        with pytest.raises(TypeError):
            pay(shop, object(), 99)
        # The second kill comes after the last insert, before the rows are deleted.
        for inserts in (7, 13):
            assert run("-c", KILLED, EXAMPLE, inserts) == -signal.SIGKILL
        assert run(EXAMPLE, "relay", "shop.sqlite", "trail") == 0
        # SQLite gives the first id to this row again.
        pay(shop, "bo", 20)
        assert run(EXAMPLE, "relay", "shop.sqlite", "trail") == 0
        assert shop.execute("SELECT count(*) FROM outbox").fetchone() == (0,)
        assert shop.execute("SELECT count(*) FROM payments").fetchone() == (21,)
    with blockdb.open(folder / "trail") as db:
        assert [event.document["cents"] for event in records_in(db["events"].changes())] == list(
            range(21)
        )
