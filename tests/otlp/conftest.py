"""Tests with the SDKs of OpenTelemetry. `cargo xtask test --only otlp` installs them and sets:

- BLOCKDB_COMMAND: the command `blockdb`
- NODE_PATH: the packages of node/package.json
- BLOCKDB_OTLP_GO: the program of go/. It is built only with BLOCKDB_OTLP_RECORDS

With BLOCKDB_OTLP_RECORDS=100000, each SDK sends this many records over each protocol.
"""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from servers import Server


@pytest.fixture
def serve(tmp_path: Path) -> Iterator[Callable[..., Server]]:
    """Starts servers that end with the test."""
    started: list[Server] = []

    def start(*options: str, name: str = "data", **settings: str) -> Server:
        started.append(Server(tmp_path / name, *options, **settings))
        return started[-1]

    yield start
    for server in started:
        server.kill()


@pytest.fixture
def server(serve: Callable[..., Server]) -> Server:
    return serve()
