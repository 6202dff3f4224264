# /// script
# requires-python = ">=3.15"
# dependencies = ["opentelemetry-proto==1.46.2"]
# ///
"""Measures how many logs and spans of OpenTelemetry a server stores per second.

    cargo build --release -p blockdb-cli
    python -m pip install opentelemetry-proto==1.46.2
    BLOCKDB_COMMAND=target/release/blockdb python tests/benchmarks/otlp.py

Each row starts a server with a new database, and sends prepared requests in Protobuf over HTTP.
A request has 1,000 records, and is answered when they are durable. A record has four attributes,
and its resource has five. Ten records share a random trace id, which is indexed. The last column
is the time of the whole command `blockdb trace` afterwards.
"""

import argparse
import gzip
import http.client
import json
import os
import random
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

COMMAND = os.environ.get("BLOCKDB_COMMAND", "target/release/blockdb")
BATCH = 1000
TRACE_RECORDS = 10
FIRST_TRACE = bytes(range(1, 17))
RESOURCE = {
    "service.name": "checkout",
    "host.name": "web-01",
    "telemetry.sdk.language": "python",
    "telemetry.sdk.name": "opentelemetry",
    "telemetry.sdk.version": "1.46.2",
}


def add_attributes(message: Any, attributes: dict[str, str]) -> None:
    for key, value in attributes.items():
        message.attributes.add(key=key).value.string_value = value


def body(signal: str, number: int, chance: random.Random) -> bytes:
    """The request `number`. Its records are newer than those of the one before."""
    request: Any
    if signal == "logs":
        request = ExportLogsServiceRequest()
        resource = request.resource_logs.add()
        records = resource.scope_logs.add().log_records
    else:
        request = ExportTraceServiceRequest()
        resource = request.resource_spans.add()
        records = resource.scope_spans.add().spans
    add_attributes(resource.resource, RESOURCE)
    trace_id = FIRST_TRACE
    for n in range(number * BATCH, (number + 1) * BATCH):
        if n > 0 and n % TRACE_RECORDS == 0:
            trace_id = chance.randbytes(16)
        record = records.add(trace_id=trace_id, span_id=chance.randbytes(8))
        time_ns = 1_800_000_000_000_000_000 + n * 10_000
        if signal == "logs":
            record.time_unix_nano = record.observed_time_unix_nano = time_ns
            record.severity_number = 9
            record.body.string_value = f"order {n} was paid with a card"
        else:
            record.start_time_unix_nano, record.end_time_unix_nano = time_ns - 5_000, time_ns
            record.name = "execute_tool search"
        attributes = {
            "gen_ai.operation.name": "execute_tool",
            "gen_ai.tool.name": f"tool-{chance.randrange(20)}",
            "gen_ai.tool.call.id": f"call-{n}",
            "user.id": f"user-{chance.randrange(10_000)}",
        }
        add_attributes(record, attributes)
    return bytes(request.SerializeToString())


@contextmanager
def server(folder: str | None) -> Iterator[str]:
    """Runs a server with a new database, and returns its address."""
    with tempfile.TemporaryDirectory(dir=folder) as temporary:
        command = [
            COMMAND,
            "--db",
            str(Path(temporary, "data")),
            "serve",
            "--listen",
            "127.0.0.1:0",
        ]
        environment = os.environ | {"BLOCKDB_LOG_FORMAT": "json"}
        process = subprocess.Popen(command, env=environment, stderr=subprocess.PIPE)
        assert process.stderr is not None
        try:
            lines = (json.loads(line) for line in process.stderr if line.startswith(b"{"))
            address = next(line["address"] for line in lines if "address" in line)
            # A full pipe would block the server.
            threading.Thread(target=process.stderr.read, daemon=True).start()
            yield address
        finally:
            process.kill()
            process.wait()


def send(address: str, signal: str, bodies: list[bytes], coding: str) -> None:
    connection = http.client.HTTPConnection(address)
    headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": coding}
    for one in bodies:
        connection.request("POST", "/v1/logs" if signal == "logs" else "/v1/traces", one, headers)
        response = connection.getresponse()
        if (answer := response.read()) or response.status != 200:
            raise SystemExit(f"the server answered {response.status}: {answer!r}")
    connection.close()


def measure(signal: str, bodies: list[bytes], coding: str, clients: int, folder: str | None) -> str:
    """Returns one row of the table."""
    with server(folder) as address, ThreadPoolExecutor(clients) as pool:
        begun = time.perf_counter()
        parts = [bodies[client::clients] for client in range(clients)]
        list(pool.map(lambda part: send(address, signal, part, coding), parts))
        seconds = time.perf_counter() - begun
        command = [COMMAND, "--db", f"http://{address}"]
        stored = int(subprocess.check_output([*command, "count", signal]))
        begun = time.perf_counter()
        trace = subprocess.check_output([*command, "trace", FIRST_TRACE.hex(), "--output", "json"])
        trace_ms = (time.perf_counter() - begun) * 1000
    if (stored, len(trace.splitlines())) != (len(bodies) * BATCH, TRACE_RECORDS):
        raise SystemExit(f"the server has {stored} records, and this trace: {trace!r}")
    name = f"{signal}{' with gzip' * (coding == 'gzip')}, {clients} client{'s' * (clients > 1)}"
    return f"| {name} | {stored / seconds:,.0f} | {trace_ms:.0f} ms |"


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures how fast a server stores OTLP.")
    parser.add_argument("--records", type=int, default=1_000_000, help="records of each row")
    parser.add_argument("--folder", help="where the databases are; a temporary folder by default")
    options = parser.parse_args()
    print("| OpenTelemetry | records a second | one trace |\n|---|---|---|")
    for signal in ("logs", "spans"):
        chance = random.Random(1)
        plain = [body(signal, n, chance) for n in range(max(1, options.records // BATCH))]
        compressed = [gzip.compress(one, compresslevel=1) for one in plain]
        for bodies, coding, clients in (
            (plain, "identity", 1),
            (plain, "identity", 4),
            (compressed, "gzip", 4),
        ):
            print(measure(signal, bodies, coding, clients, options.folder), flush=True)


if __name__ == "__main__":
    main()
