"""Databases and server processes for tests. Both are closed after the test."""

import json
import os
import re
import subprocess
import threading
from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path

import pytest
from ports import DEV_CLUSTER_OFFSETS, reserve_port
from waiting import (
    TIMEOUT,
)

import blockdb

CHECKOUT = Path(__file__).parents[2]

# Free-threaded Python is tested without pydantic and Django.
collect_ignore = (
    [] if find_spec("pydantic") else ["test_declarations.py", "test_pydantic.py", "test_records.py"]
)
collect_ignore += [] if find_spec("pydantic") else ["test_unchanged.py"]
collect_ignore += [] if find_spec("django") else ["test_who.py"]


def command() -> Path:
    """The path of the `blockdb` program: BLOCKDB_COMMAND, or else the one that cargo built."""
    path = Path(os.environ.get("BLOCKDB_COMMAND", CHECKOUT / "target/debug/blockdb"))
    assert path.exists(), f"{path} is missing: cargo build -p blockdb-cli"
    return path


class Server:
    """A server process for the folder `data` in `folder`. Call `stop` to end it.

    With `certs`, a folder of certificates, it uses TLS and requires tokens.
    """

    def __init__(self, folder: Path, certs: Path | None = None, port: int = 0) -> None:
        arguments = [str(command()), "--db", "data", "serve", "--listen", f"127.0.0.1:{port}"]
        if certs is not None:
            arguments += ["--certs", str(certs), "--auth"]
        self.process = subprocess.Popen(
            arguments,
            cwd=folder,
            env={**os.environ, "BLOCKDB_LOG_FORMAT": "json"},
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
        )
        assert self.process.stderr is not None
        for line in self.process.stderr:
            if line.startswith(b"{") and "address" in (told := json.loads(line)):
                self.url = f"http{'s' if certs else ''}://{told['address']}"
                break
        else:
            raise RuntimeError("the server ended before it answered")
        # Read the log continuously, because a full pipe would block the server.
        threading.Thread(target=self.process.stderr.read, daemon=True).start()

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()


class Cluster:
    """Three nodes on this machine, started by `blockdb dev`. Call `stop` to end them.

    By default, the election timeout is long, so that a busy machine causes no election.
    """

    def __init__(self, folder: Path, election_ms: int = 2000) -> None:
        port = reserve_port(DEV_CLUSTER_OFFSETS)
        self.urls = ",".join(f"http://127.0.0.1:{port + node}" for node in range(3))
        arguments = [str(command()), "--db", "cluster", "dev", "--port", str(port)]
        self.process = subprocess.Popen(
            arguments,
            cwd=folder,
            env={**os.environ, "BLOCKDB_CLUSTER_ELECTION_MS": str(election_ms)},
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
        )
        assert self.process.stdout is not None
        # Without this timer, reading would block forever if no leader is elected.
        watchdog = threading.Timer(TIMEOUT, self.process.terminate)
        watchdog.start()
        processes = {}
        for line in self.process.stdout:
            if started := re.match(r"node (\d) \| process (\d+)", line):
                processes[started[1]] = int(started[2])
            elif leads := re.match(r"node (\d) \| .*this node leads", line):
                self.leader = processes[leads[1]]
                break
        else:
            raise RuntimeError(f"the cluster had no leader within {TIMEOUT} s")
        watchdog.cancel()
        threading.Thread(target=self.process.stdout.read, daemon=True).start()

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait()


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    return tmp_path


@pytest.fixture
def server(folder: Path) -> Iterator[Server]:
    server = Server(folder)
    yield server
    server.stop()


@pytest.fixture
def db(folder: Path) -> Iterator[blockdb.Database]:
    with blockdb.open(folder / "db") as db:
        yield db


@pytest.fixture
def events(db: blockdb.Database) -> blockdb.Collection:
    """The two records that the examples in the documentation expect."""
    events = db.create_collection("events")
    events.insert({"user": "u1", "amount_cents": 1200}, key="e-1")
    events.insert({"user": "u2", "amount_cents": 800}, key="e-2")
    return events
