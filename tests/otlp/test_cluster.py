"""Every node of a cluster accepts requests, also with several groups and after a node is killed."""

import socket
import time
from collections.abc import Callable
from pathlib import Path

import grpc
from servers import PATIENCE_S, Server, bearer, blockdb, call, logs, post


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


def export(node: Server, body: bytes, token: str) -> None:
    """Sends over both protocols, and repeats only after the statuses that OTLP names."""
    end = time.monotonic() + PATIENCE_S
    while (answer := post(node.url, body, bearer(token))).status_code != 200:
        assert answer.status_code in (503, 504) and time.monotonic() < end, answer.content
        time.sleep(0.1)
    assert answer.content == b""
    while True:
        try:
            assert call(node.address, body, bearer(token)).ByteSize() == 0
            return
        except grpc.RpcError as error:
            assert error.code() == grpc.StatusCode.UNAVAILABLE and time.monotonic() < end, error
            time.sleep(0.1)


def test_a_request_to_any_node_is_stored_once(serve: Callable[..., Server], tmp_path: Path) -> None:
    folder, listen, peer = tmp_path / "first", free_address(), free_address()
    blockdb(folder, "create", "other")
    blockdb(folder, "tenant", "set", "acme")
    roles = ["--role", "writer", "--role", "operator", "--role", "admin"]
    token = blockdb(folder, "token", "create", "app", *roles).strip()
    acme = blockdb(folder, "token", "create", "a", "--role", "writer", "--tenant", "acme").strip()
    blockdb(folder, "cluster", "init", "--listen", listen, "--peer-listen", peer)
    nodes = [serve("--auth", name="first", listen=listen)]
    for name in ("second", "third"):
        options = ("--auth", "--join", peer, "--peer-listen", free_address())
        nodes.append(serve(*options, name=name, listen=free_address(), BLOCKDB_TOKEN=token))
    for node in nodes:
        node.token = token
        export(node, logs("a", "a"), token)
    assert nodes[0].count("logs") == 2

    # The collection of the tenant is created in group 0, and then moves to another one.
    nodes[0].run("cluster", "add-groups", "1")
    export(nodes[1], logs("before"), acme)
    nodes[0].run("cluster", "move", "acme.logs", "--to", "1")
    # Nodes keep only a small body for a second attempt.
    bodies = [logs("before"), logs("after"), logs("x" * 1_100_000)]
    for node in nodes:
        for body in bodies:
            export(node, body, acme)
    assert nodes[0].count("acme.logs") == 3

    nodes[0].kill()
    for node in nodes[1:]:
        export(node, logs("a", "a"), token)
        export(node, logs("later"), token)
        export(node, logs("after"), acme)
    assert (nodes[1].count("logs"), nodes[1].count("acme.logs")) == (3, 3)
