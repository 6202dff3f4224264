"""The SDKs send records while the server is killed. No acknowledged record is lost or doubled."""

import contextlib
import os
import re
import socket
import subprocess
import sys
import threading
from collections import Counter
from pathlib import Path

import pytest
from servers import ENVIRONMENT, Server, blockdb
from waiting import TIMEOUT

HERE = Path(__file__).parent
RECORDS = int(os.environ.get("BLOCKDB_OTLP_RECORDS", "240"))
SPANS = RECORDS // 2
BATCH = min(500, SPANS // 4)
REQUESTS = 2 * SPANS // BATCH
KILLS = 2 if REQUESTS < 50 else 10
PROGRAMS = {
    "python": [sys.executable, str(HERE / "send.py")],
    "node": ["node", str(HERE / "node/send.cjs")],
    "go": [os.environ.get("BLOCKDB_OTLP_GO", "")],
}
# The exporters that repeat a request after a lost connection.
REPEATING = {
    ("python", "protobuf"),
    ("python", "grpc"),
    ("node", "json"),
    ("node", "protobuf"),
    ("go", "grpc"),
}
# A success in HTTP/1.1, or the frame of HTTP/2 with an empty gRPC message.
SUCCESS = re.compile(rb"^HTTP/1.1 200|\x00\x00\x05\x00\x00....\x00{5}", re.DOTALL)


class Relay:
    """Passes connections on to the server, and kills it at some of its answers.

    In turn, the kill loses the answer, so that the exporter repeats a stored request, or follows
    the answer at once.
    """

    def __init__(self, server: Server) -> None:
        self.server, self.answers, self.kills = server, 0, 0
        self.restarting = threading.Lock()
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = self.listener.accept()
                with self.restarting:
                    host, port = self.server.address.split(":")
                    upstream = socket.create_connection((host, int(port)))
                for end in (client, upstream):
                    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                for ends in ((client, upstream, False), (upstream, client, True)):
                    threading.Thread(target=self.copy, args=ends, daemon=True).start()

    def copy(self, source: socket.socket, target: socket.socket, has_answers: bool) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                if has_answers and SUCCESS.search(data) and self.kill_at(data, target):
                    break
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    def kill_at(self, answer: bytes, client: socket.socket) -> bool:
        """Returns whether the server was killed and started again."""
        with self.restarting:
            self.answers += 1
            # An odd distance lets the kills hit both logs and spans.
            if self.answers % (REQUESTS // (KILLS + 1) | 1) or self.kills == KILLS:
                return False
            self.server.kill()
            self.server.start()
            self.kills += 1
            if self.kills % 2 == 0:
                client.sendall(answer)
            return True


@pytest.mark.parametrize(
    ("language", "protocol", "compression"),
    [
        ("python", "protobuf", "none"),
        ("python", "grpc", "gzip"),
        ("node", "json", "none"),
        ("node", "protobuf", "gzip"),
        ("node", "grpc", "none"),
        ("go", "protobuf", "gzip"),
        ("go", "grpc", "gzip"),
    ],
)
def test_each_acknowledged_record_is_stored_once(
    server: Server, tmp_path: Path, language: str, protocol: str, compression: str
) -> None:
    if not PROGRAMS[language][0]:
        pytest.skip("the SDK for Go is slow to build; set BLOCKDB_OTLP_RECORDS=100000")
    relay = Relay(server)
    settings = {
        "OTEL_EXPORTER_OTLP_ENDPOINT": relay.url,
        "OTEL_EXPORTER_OTLP_COMPRESSION": compression,
        # An export must outlast a restart of the server. Python takes this for seconds.
        "OTEL_EXPORTER_OTLP_TIMEOUT": str(TIMEOUT * 1000),
        "OTEL_SERVICE_NAME": "agent",
    }
    with relay.listener, (tmp_path / "acknowledged").open("w+") as output:
        command = [*PROGRAMS[language], protocol, str(SPANS), str(BATCH)]
        subprocess.run(command, env=ENVIRONMENT | settings, stdout=output, check=True, timeout=900)
        output.seek(0)
        acknowledged = set(output.read().splitlines())
    with relay.restarting:
        spans = [record["document"] for record in server.records("spans")]
        logs = [record["document"] for record in server.records("logs")]
    stored = Counter(
        [f"spans {it['name']}" for it in spans] + [f"logs {it['body']}" for it in logs]
    )
    print(f"{len(acknowledged)} acknowledged, {len(stored)} stored, {relay.kills} kills")

    assert relay.kills == KILLS
    assert not acknowledged - stored.keys(), "acknowledged records are lost"
    assert set(stored.values()) == {1}, "records are stored twice"
    # An exporter that does not repeat a request after a lost connection gives up one batch.
    given_up = 0 if (language, protocol) in REPEATING else 2 * KILLS * BATCH
    assert len(acknowledged) >= RECORDS - given_up

    assert {(it["service.name"], it["gen_ai.tool.name"]) for it in spans} == {("agent", "search")}
    ids = {span["name"]: (span["trace_id"], span["span_id"]) for span in spans}
    assert all(
        ids[it["body"]] == (it["trace_id"], it["span_id"]) for it in logs if it["body"] in ids
    )
    server.kill()
    blockdb(server.folder, "verify")
