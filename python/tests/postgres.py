"""A private PostgreSQL, and the authors that its stream of changes names."""

import json
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from ports import reserve_port
from waiting import (
    wait_until,
)

# PostgreSQL refuses to run as root.
OWNER: dict[str, Any] = {"user": 65534, "group": 65534} if os.getuid() == 0 else {}
# Ends the server when standard input closes, which also happens if the tests are killed.
WATCHED = '"$@" & read -r line; kill -QUIT $!; wait'


class Postgres:
    def __init__(self, programs: Path, port: int) -> None:
        self.programs, self.port = programs, port
        self.url = f"postgresql://postgres@127.0.0.1:{port}/postgres"

    def psql(self, sql: str) -> str:
        arguments = [str(self.programs / "psql"), "-XqAtw", self.url, "-c", sql]
        return subprocess.run(arguments, check=True, capture_output=True, text=True).stdout

    def authors(self, field: str = "user") -> list[tuple[str, str | None]]:
        """The note and the author of each change since the last call, from the slot `tests`."""
        changes: list[tuple[str, str | None]] = []
        author: dict[str, str] = {}
        stream = self.psql("SELECT data FROM pg_logical_slot_get_changes('tests', NULL, NULL)")
        for line in stream.splitlines():
            if line.startswith("BEGIN"):
                author = {}
            elif line.startswith("message: transactional: 1 prefix: blockdb,"):
                author = json.loads(line.partition("content:")[2])
            elif note := re.match(r"table public\.orders: .* note\[text\]:'(.*)'", line):
                changes.append((note[1], author.get(field)))
        return changes


def programs() -> Path:
    if named := os.environ.get("BLOCKDB_POSTGRES_BIN"):
        return Path(named)
    if found := shutil.which("initdb"):
        return Path(found).resolve().parent
    for folder in sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"), reverse=True):
        return folder.parent
    assert not os.environ.get("CI"), "PostgreSQL is not installed, and CI must run this test"
    pytest.skip("PostgreSQL is not installed")


@contextmanager
def running() -> Iterator[Postgres]:
    server = Postgres(programs(), reserve_port())
    with tempfile.TemporaryDirectory() as folder:
        if OWNER:
            os.chown(folder, OWNER["user"], OWNER["group"])
        create = [str(server.programs / "initdb"), "-Upostgres", "-Atrust", "-EUTF8", "-N", "data"]
        subprocess.run(
            [*create, "--locale=C"], cwd=folder, check=True, stdout=subprocess.DEVNULL, **OWNER
        )
        start = [str(server.programs / "postgres"), "-Ddata", "-F", "-h127.0.0.1", "-k", folder]
        start += [f"-p{server.port}", "--wal_level=logical"]
        with subprocess.Popen(
            ["sh", "-c", WATCHED, "sh", *start], cwd=folder, stdin=subprocess.PIPE, **OWNER
        ):
            probe = [str(server.programs / "pg_isready"), "-qd", server.url]
            wait_until("PostgreSQL is ready", lambda: subprocess.run(probe).returncode == 0)
            yield server
