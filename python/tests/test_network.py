"""Servers with TLS and tokens, and clusters that lose their leader or have several groups."""

import asyncio
import os
import signal
import subprocess
from pathlib import Path

import pytest
from conftest import Cluster, Server, command

import blockdb
from blockdb import aio


def run(folder: Path, *arguments: str) -> str:
    """Runs the command and returns its standard output."""
    words = [str(command()), "--db", "data", *arguments]
    return subprocess.run(words, cwd=folder, check=True, capture_output=True, text=True).stdout


def test_a_server_with_tls_is_used_with_a_token_and_an_authority(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run(folder, "certs", "certs")
    run(folder, "create", "events")
    token, ca = folder / "app.token", folder / "certs/ca.crt"
    token.write_text(run(folder, "token", "create", "app", "--role", "writer"))
    server = Server(folder, certs=folder / "certs")
    try:
        with blockdb.connect(server.url, token=str(token), ca=str(ca)) as db:
            assert db["events"].insert({"n": 1}, key="a").actor == "app"
            with pytest.raises(blockdb.PermissionDenied):
                db.drop_collection("events")
        with pytest.raises(blockdb.Unauthenticated):
            blockdb.connect(server.url, ca=str(ca))
        with pytest.raises(blockdb.Unavailable, match="BLOCKDB_CA"):
            blockdb.connect(server.url, token=str(token))

        async def read() -> blockdb.Record | None:
            async with await aio.connect(server.url) as db:
                return await db["events"].get("a")

        monkeypatch.setenv("BLOCKDB_TOKEN", token.read_text())
        monkeypatch.setenv("BLOCKDB_CA", ca.read_text())
        found = asyncio.run(read())
        assert found is not None and found.actor == "app"
    finally:
        server.stop()


def test_writes_continue_when_the_leader_is_killed(folder: Path) -> None:
    cluster = Cluster(folder, election_ms=500)
    try:
        with blockdb.connect(cluster.urls) as db:
            events = db.create_collection("events")
            events.insert({}, key="before")
            os.kill(cluster.leader, signal.SIGKILL)
            events.insert({}, key="after")
            assert [record.key for record in events.scan()] == ["after", "before"]
    finally:
        cluster.stop()


def test_calls_span_the_groups_of_a_cluster(folder: Path) -> None:
    cluster = Cluster(folder)
    try:
        for order in ("cluster add-groups 2", "create orders --group 1", "create stock --group 2"):
            subprocess.run([command(), "--db", cluster.urls, *order.split()], check=True)
        with blockdb.connect(cluster.urls) as db:
            with db.transaction() as tx:
                tx.collection("orders").insert({"item": "lamp"}, key="first")
                tx.collection("stock").insert({"left": 4}, key="lamp")
            assert [info.name for info in db.collections()] == ["orders", "stock"]
            move = ["cluster", "move", "orders", "--to", "2"]
            subprocess.run([command(), "--db", cluster.urls, *move], check=True)
            for name, key in (("orders", "first"), ("stock", "lamp")):
                assert [record.key for record in db.collection(name).scan()] == [key]
    finally:
        cluster.stop()
