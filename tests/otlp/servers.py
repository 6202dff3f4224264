"""Servers of the tests, and requests to them."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

import grpc
import requests
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
    ExportLogsServiceResponse,
)
from waiting import TIMEOUT, wait_until

COMMAND = os.environ["BLOCKDB_COMMAND"]
LOGS_METHOD = "/opentelemetry.proto.collector.logs.v1.LogsService/Export"
# The settings of the machine must not send a request anywhere else.
ENVIRONMENT = {
    name: value
    for name, value in os.environ.items()
    if not name.startswith("OTEL_") and not name.lower().endswith("_proxy")
    if name not in ("BLOCKDB_DB", "BLOCKDB_TOKEN")
}


def blockdb(db: str | Path, *words: str, token: str | None = None) -> str:
    """Runs a command that must succeed, and returns its output."""
    environment = ENVIRONMENT | ({"BLOCKDB_TOKEN": token} if token else {})
    done = subprocess.run(
        [COMMAND, "--db", db, *words], env=environment, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


class Server:
    """A server on a free port. Each start has another one."""

    def __init__(
        self, folder: Path, *options: str, listen: str = "127.0.0.1:0", **settings: str
    ) -> None:
        self.folder, self.options, self.settings = folder, options, settings
        self.log = folder.with_suffix(".log")
        self.token: str | None = None
        self.start(listen)

    def start(self, listen: str = "127.0.0.1:0") -> None:
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                [COMMAND, "--db", self.folder, "serve", "--listen", listen, *self.options],
                env=ENVIRONMENT | {"BLOCKDB_LOG_FORMAT": "json"} | self.settings,
                stderr=log,
            )
        try:
            self.address = wait_until("the server has logged its address", self.logged_address)
        except AssertionError:
            self.kill()
            raise
        self.url = f"http://{self.address}"

    def logged_address(self) -> str | None:
        assert self.process.poll() is None, f"the server has ended: {self.log.read_text()}"
        for line in self.log.read_text().split("\n")[:-1]:
            if line.startswith("{") and (address := json.loads(line).get("address")):
                return str(address)
        return None

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def run(self, *words: str) -> str:
        return blockdb(self.url, *words, token=self.token)

    def records(self, collection: str) -> list[dict[str, Any]]:
        lines = self.run("scan", collection, "--output", "json").split("\n")[:-1]
        return [json.loads(line) for line in lines]

    def count(self, collection: str) -> int:
        return int(self.run("count", collection))


def logs(*bodies: str) -> bytes:
    """A request in Protobuf with a log record for each body."""
    request = ExportLogsServiceRequest()
    records = request.resource_logs.add().scope_logs.add().log_records
    for body in bodies:
        records.add(time_unix_nano=1).body.string_value = body
    return request.SerializeToString()


def post(
    url: str, body: bytes, headers: dict[str, str] | None = None, path: str = "/v1/logs"
) -> requests.Response:
    with requests.Session() as session:
        session.trust_env = False
        headers = {"content-type": "application/x-protobuf"} | (headers or {})
        return session.post(url + path, data=body, headers=headers, timeout=TIMEOUT)


def call(
    address: str,
    body: bytes,
    headers: dict[str, str] | None = None,
    method: str = LOGS_METHOD,
    compression: grpc.Compression | None = None,
) -> ExportLogsServiceResponse:
    options = [("grpc.enable_http_proxy", 0)]
    with grpc.insecure_channel(address, options, compression) as channel:
        metadata = list((headers or {}).items())
        answer = channel.unary_unary(method)(body, metadata=metadata, timeout=TIMEOUT)
        return ExportLogsServiceResponse.FromString(answer)


def bearer(token: str) -> dict[str, str]:
    return {"authorization": f"Bearer {token}"}
