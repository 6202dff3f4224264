"""Starts the programs that make the calls, and their servers.

A client reads lines of JSON, and answers each with one line. The first line has the system and its
place, and the answer has its version and its calls. Each further line has a call and a list of
arguments. The answer is the seconds of all calls if the line says `timed`, or else their results.
A time is `{"$ms": milliseconds since 1970}`.
"""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from builds import serve
from follow import COMMAND, empty_postgres, sql

FOLDER = Path(__file__).resolve().parent


class System(NamedTuple):
    language: str
    name: str
    has_server: bool = False


PYTHON_SQLITE, PYTHON_POSTGRES = System("python", "sqlite"), System("python", "postgres")
NODE_SQLITE, NODE_POSTGRES = System("node", "sqlite"), System("node", "postgres")
PAIRS = {
    "python": (System("python", "blocking"), PYTHON_SQLITE),
    "python-await": (System("python", "awaited"), PYTHON_SQLITE),
    "python-server": (System("python", "blocking", has_server=True), PYTHON_POSTGRES),
    "node": (System("node", "awaited"), NODE_SQLITE),
    "node-sync": (System("node", "blocking"), NODE_SQLITE),
    "node-server": (System("node", "awaited", has_server=True), NODE_POSTGRES),
}


class Client:
    def __init__(self, process: subprocess.Popen[str], system: str, place: str) -> None:
        self.process = process
        self.name = system
        answer = self.ask({"system": system, "place": place})
        self.name = answer["version"]
        self.calls: set[str] = set(answer["calls"])

    def ask(self, request: dict[str, Any]) -> Any:
        assert self.process.stdin is not None and self.process.stdout is not None
        print(json.dumps(request), file=self.process.stdin, flush=True)
        answer = self.process.stdout.readline()
        if not answer:
            raise SystemExit(f"the client of {self.name} has ended")
        return json.loads(answer)

    def results(self, call: str, arguments: list[Any]) -> Any:
        return self.ask({"call": call, "arguments": arguments, "timed": False})

    def seconds(self, call: str, arguments: list[Any]) -> float:
        return float(self.ask({"call": call, "arguments": arguments, "timed": True}))


@contextmanager
def running_client(system: System, folder: Path, node_modules: Path) -> Iterator[Client]:
    """Runs a client with a new database, and its server if it has one."""
    programs = {
        "python": [sys.executable, str(FOLDER / "python/client.py")],
        "node": ["node", str(FOLDER / "node/client.mjs"), str(node_modules.resolve())],
    }
    data = folder / system.name
    with ExitStack() as stack:
        place = str(data)
        if system.has_server:
            place = f"http://{stack.enter_context(serve(COMMAND, data)).address}"
        elif system.name == "postgres":
            place = stack.enter_context(empty_postgres(data, "-c shared_buffers=256MB"))
            if sql(place, "SHOW fsync; SHOW synchronous_commit").split() != ["on", "on"]:
                raise SystemExit("the commits of PostgreSQL are not durable")
        pipe = subprocess.PIPE
        process = subprocess.Popen(programs[system.language], stdin=pipe, stdout=pipe, text=True)
        # The client ends when its input is closed.
        yield Client(stack.enter_context(process), system.name, place)
