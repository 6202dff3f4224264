"""With gevent, a call that waits lets the other greenlets run."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import Server
from ports import reserve_port
from waiting import (
    TIMEOUT,
)

pytest.importorskip("gevent")

PROGRAM = """
from gevent import monkey; monkey.patch_all()
import gevent, logging, sys, blockdb
from blockdb.logging import Handler
from waiting import let_time_pass

for db in (blockdb.open("own"), blockdb.connect(sys.argv[1])):
    counters = db.create_collection("counters", revisions=True)
    counters.put("k", {"n": 0})

    def add(tx):
        n = tx[counters].get("k", for_update=True)["n"]
        # The work is slow, so that other greenlets run while this one has the lock.
        let_time_pass(0.01)
        tx[counters].put("k", {"n": n + 1})

    gevent.joinall([gevent.spawn(db.transaction, add) for _ in range(20)], raise_error=True)
    assert counters["k"]["n"] == 20
    with db.transaction() as tx:
        add(tx)
        try:
            counters.put("k", {})
        except blockdb.InvalidArgument as error:
            print("own transaction" if "tx" in str(error) else error)

log = logging.Logger("shop")
log.addHandler(handler := Handler(sys.argv[2]))
call = gevent.spawn(log.warning, "paid")
# Each pause switches to the call, which waits for a server that is away.
for _ in range(4):
    let_time_pass(0.001)
print("the call has blocked" if call.ready() else "others ran", flush=True)
import os; os._exit(0)
"""


def test_greenlets_take_turns_at_a_key_and_run_while_a_log_call_waits(
    server: Server, folder: Path
) -> None:
    words = [sys.executable, "-c", PROGRAM, server.url, f"http://127.0.0.1:{reserve_port()}"]
    modules = [str(Path(__file__).parent), os.environ.get("PYTHONPATH", "")]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(modules)}
    ended = subprocess.run(
        words, cwd=folder, env=environment, capture_output=True, text=True, timeout=TIMEOUT
    )
    assert ended.stdout.splitlines() == ["own transaction"] * 2 + ["others ran"], ended.stderr
