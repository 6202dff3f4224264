"""A server with default settings behind nginx, from which all connections have one address."""

import contextlib
import http.client
import json
import shutil
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from conftest import Server
from ports import reserve_port
from waiting import (
    TIMEOUT,
    wait_until,
)

import blockdb

CONNECTIONS = 1000
SETTINGS = """
daemon off; master_process off; pid nginx.pid;
events {{ worker_connections 4096; }}
http {{
    access_log off;
    client_body_temp_path .; proxy_temp_path .;
    fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    server {{ listen 127.0.0.1:{port}; location / {{ proxy_pass {url}; }} }}
}}
"""

pytestmark = pytest.mark.skipif(shutil.which("nginx") is None, reason="needs nginx")


@pytest.fixture
def proxy(server: Server, folder: Path) -> Iterator[int]:
    """The port of an nginx that passes all requests to the server."""
    resource = pytest.importorskip("resource")
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(limits[0], 4096), limits[1]))
    port = reserve_port()
    (folder / "nginx.conf").write_text(SETTINGS.format(port=port, url=server.url))
    nginx = subprocess.Popen(["nginx", "-p", str(folder), "-c", "nginx.conf", "-e", "stderr"])

    def is_listening() -> bool:
        assert nginx.poll() is None, "nginx has ended"
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    try:
        wait_until("nginx listens", is_listening)
        yield port
    finally:
        nginx.kill()
        nginx.wait()
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)


def test_a_thousand_feeds_get_a_record_through_nginx(server: Server, proxy: int) -> None:
    with blockdb.connect(server.url) as db:
        db.create_collection("events")
    with contextlib.ExitStack() as connections:

        def request(path: str, accept: str, body: str | None = None) -> http.client.HTTPResponse:
            connection = http.client.HTTPConnection("127.0.0.1", proxy, timeout=TIMEOUT)
            connections.callback(connection.close)
            headers = {"Accept": accept, "Content-Type": "application/json"}
            connection.request("POST" if body else "GET", path, body, headers)
            response = connections.enter_context(connection.getresponse())
            assert response.status in (200, 201), response.read()
            return response

        # Each feed keeps a connection from nginx to the server open.
        path = "/v1/collections/events"
        feeds = [request(f"{path}/changes", "text/event-stream") for _ in range(CONNECTIONS)]
        request(f"{path}/records", "application/json", '{"document": {"user": "ada"}}')
        for feed in feeds:
            event = next(line for line in feed if line.startswith(b"data:"))
            assert json.loads(event.removeprefix(b"data:"))["document"] == {"user": "ada"}
