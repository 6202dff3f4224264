"""Tests with third-party clients against a running server with an empty database:

    pytest tests/clients --url http://127.0.0.1:7420 --command target/debug/blockdb

`cargo xtask test --only clients` installs the clients, starts a server and runs these tests.
"""

import importlib
import sys
import uuid
from collections.abc import Iterator
from types import ModuleType
from typing import Any

import grpc
import pytest
import requests
from grpc_tools import protoc
from proxied import ROOT, Proxied, start

PROTO = ROOT / "proto"

# Characters with a special meaning in paths, queries or JSON, and letters of four scripts.
KEYS = [
    "a key with spaces",
    "a/b//c/",
    "/history",
    "../b",
    "100%",
    "%2F",
    "a+b&c=d;e?f#g",
    "\"quoted\" 'twice' \\",
    "events~1",
    "line\nbreak",
    "Zoë",
    "ключ",
    "مفتاح",
    "鍵🔑",
]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--url", required=True, help="address of the server, without a path")
    parser.addoption("--command", required=True, help="the program blockdb, for further servers")


@pytest.fixture(scope="session")
def url(request: pytest.FixtureRequest) -> str:
    return str(request.config.getoption("--url"))


@pytest.fixture
def collection(url: str) -> str:
    """The name of a new collection with revisions."""
    name = f"c-{uuid.uuid4()}"
    settings = {"name": name, "revisions": True}
    requests.post(f"{url}/v1/collections", json=settings).raise_for_status()
    return name


@pytest.fixture(scope="session")
def command(request: pytest.FixtureRequest) -> str:
    return str(request.config.getoption("--command"))


@pytest.fixture(scope="session")
def proxied(command: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Proxied]:
    """A second server, with TLS and tokens, behind nginx."""
    with start(command, tmp_path_factory.mktemp("proxied")) as proxied:
        yield proxied


@pytest.fixture(scope="session")
def v1(tmp_path_factory: pytest.TempPathFactory) -> ModuleType:
    """The generated messages."""
    folder = tmp_path_factory.mktemp("stubs")
    options = [f"-I{PROTO}", f"--python_out={folder}", f"--grpc_python_out={folder}"]
    assert protoc.main(["protoc", *options, "blockdb/v1/blockdb.proto"]) == 0
    sys.path.append(str(folder))
    return importlib.import_module("blockdb.v1.blockdb_pb2")


@pytest.fixture
def channel(url: str) -> Iterator[grpc.Channel]:
    with grpc.insecure_channel(url.removeprefix("http://")) as channel:
        yield channel


@pytest.fixture
def blockdb(v1: ModuleType, channel: grpc.Channel) -> Any:
    """The generated client."""
    return importlib.import_module("blockdb.v1.blockdb_pb2_grpc").BlockDBStub(channel)
