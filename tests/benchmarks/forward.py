# /// script
# requires-python = ">=3.15"
# ///
"""Measures how many events a server forwards per second, and how much this slows its writes.

    cargo build --release -p blockdb-cli
    BLOCKDB_COMMAND=target/release/blockdb python tests/benchmarks/forward.py

Each run starts a server with a new database, and imports events of about 200 bytes as fast as it
can. The destination is a thread of this program that discards them. The first row has no
forwarding. "backlog" is the rate at which a server forwards the stored events of such a run while
no client writes. "processor" is the time that the server needs for an event, only on Linux.
The figures are the medians of the rounds.
"""

import argparse
import http.client
import json
import os
import statistics
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

COMMAND = os.environ.get("BLOCKDB_COMMAND", "target/release/blockdb")
FORMATS = ["otlp", "jsonl"]


class DiscardingHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response(200)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, format: str, *arguments: object) -> None:
        pass


@dataclass
class Server:
    address: str
    process_id: int

    def run(self, *words: str) -> None:
        command = [COMMAND, "--db", f"http://{self.address}", *words]
        subprocess.run(command, check=True, capture_output=True)

    def delivered_count(self) -> int:
        connection = http.client.HTTPConnection(self.address)
        connection.request("GET", "/metrics")
        lines = connection.getresponse().read().decode().splitlines()
        connection.close()
        counts = [line for line in lines if line.startswith("blockdb_forward_delivered_total ")]
        return int(counts[0].split()[1]) if counts else 0

    def wait_for_delivery(self, count: int) -> None:
        while self.delivered_count() < count:
            time.sleep(0.1)

    def processor_seconds(self) -> float:
        stat = Path(f"/proc/{self.process_id}/stat")
        if not stat.exists():
            return float("nan")
        user_ticks, system_ticks = stat.read_text().rsplit(")", 1)[1].split()[11:13]
        return (int(user_ticks) + int(system_ticks)) / os.sysconf("SC_CLK_TCK")


@contextmanager
def serve(folder: Path, url: str, format_name: str | None) -> Iterator[Server]:
    """Runs a server, which forwards if it gets a format."""
    settings = {"BLOCKDB_LOG_FORMAT": "json"}
    if format_name:
        settings["BLOCKDB_FORWARD_URL"] = url
        settings["BLOCKDB_FORWARD_FORMAT"] = format_name
        settings["BLOCKDB_FORWARD_COLLECTIONS"] = "events"
    command = [COMMAND, "--db", str(folder), "serve", "--listen", "127.0.0.1:0"]
    with subprocess.Popen(command, env=os.environ | settings, stderr=subprocess.PIPE) as process:
        try:
            assert process.stderr
            lines = map(json.loads, process.stderr)
            yield Server(next(line["address"] for line in lines if "address" in line), process.pid)
        finally:
            process.terminate()
            process.communicate()


def write_events(path: Path, count: int) -> None:
    with path.open("w") as file:
        for number in range(count):
            event = {
                "action": "document.viewed",
                "user": {"id": f"user-{number % 1000}", "email": f"u{number % 1000}@example.com"},
                "target": f"document-{number}",
                "ip": f"10.0.{number % 250}.{number % 199}",
                "agent": "Mozilla/5.0 (X11; Linux x86_64)",
            }
            file.write(json.dumps(event) + "\n")


def measure(events: Path, count: int, url: str, format_name: str | None) -> list[float]:
    """Returns the cells of one row."""
    with tempfile.TemporaryDirectory() as parent:
        folder = Path(parent, "data")
        with serve(folder, url, format_name) as server:
            server.run("create", "events")
            started = time.perf_counter()
            server.run("import", "events", str(events))
            written = time.perf_counter()
            server.wait_for_delivery(count if format_name else 0)
            cells = [
                count / (written - started),
                1000 * (time.perf_counter() - written),
                1e6 * server.processor_seconds() / count,
            ]
        if not format_name:
            return [*cells, 0]
        # Without its cursors, the next server sends all events again.
        drop_cursors = [COMMAND, "--db", str(folder), "drop", "blockdb-forward", "--yes"]
        subprocess.run(drop_cursors, check=True, capture_output=True)
        with serve(folder, url, format_name) as server:
            started = time.perf_counter()
            server.wait_for_delivery(count)
            return [*cells, count / (time.perf_counter() - started)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--events", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    destination = ThreadingHTTPServer(("127.0.0.1", 0), DiscardingHandler)
    threading.Thread(target=destination.serve_forever, daemon=True).start()
    url = f"http://127.0.0.1:{destination.server_port}"

    rows: dict[str | None, list[list[float]]] = {name: [] for name in [None, *FORMATS]}
    with tempfile.TemporaryDirectory() as folder:
        events = Path(folder, "events.jsonl")
        write_events(events, arguments.events)
        for _ in range(arguments.rounds):
            for format_name, results in rows.items():
                results.append(measure(events, arguments.events, url, format_name))
    print("| format | writes/s | ms until all have arrived | processor, µs | backlog, events/s |")
    print("|---|---:|---:|---:|---:|")
    for format_name, results in rows.items():
        cells = [f"{statistics.median(column):,.0f}" for column in zip(*results, strict=True)]
        print(f"| {format_name or 'none'} | {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
