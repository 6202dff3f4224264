"""Every node of a cluster accepts requests, also with several groups and after a node is killed."""

from collections.abc import Callable
from pathlib import Path

import grpc
from ports import reserve_port
from servers import Server, bearer, blockdb, call, logs, post
from waiting import wait_until


def reserve_address() -> str:
    return f"127.0.0.1:{reserve_port()}"


def export(node: Server, body: bytes, token: str) -> None:
    """Sends over both protocols, and repeats only after the statuses that OTLP names."""

    def is_accepted_over_http() -> bool:
        answer = post(node.url, body, bearer(token))
        if answer.status_code in (503, 504):
            return False
        assert (answer.status_code, answer.content) == (200, b"")
        return True

    def is_accepted_over_grpc() -> bool:
        try:
            assert call(node.address, body, bearer(token)).ByteSize() == 0
        except grpc.RpcError as error:
            assert error.code() == grpc.StatusCode.UNAVAILABLE, error
            return False
        return True

    wait_until("the node accepts the request over HTTP", is_accepted_over_http)
    wait_until("the node accepts the request over gRPC", is_accepted_over_grpc)


def test_a_request_to_any_node_is_stored_once(serve: Callable[..., Server], tmp_path: Path) -> None:
    folder, listen, peer = tmp_path / "first", reserve_address(), reserve_address()
    blockdb(folder, "create", "other")
    blockdb(folder, "tenant", "set", "acme")
    roles = ["--role", "writer", "--role", "operator", "--role", "admin"]
    token = blockdb(folder, "token", "create", "app", *roles).strip()
    acme = blockdb(folder, "token", "create", "a", "--role", "writer", "--tenant", "acme").strip()
    blockdb(folder, "cluster", "init", "--listen", listen, "--peer-listen", peer)
    nodes = [serve("--auth", name="first", listen=listen)]
    for name in ("second", "third"):
        options = ("--auth", "--join", peer, "--peer-listen", reserve_address())
        nodes.append(serve(*options, name=name, listen=reserve_address(), BLOCKDB_TOKEN=token))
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
