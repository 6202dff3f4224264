"""Measures reads over HTTP with `wrk`, next to a bare server that only runs the HTTP library.

    cargo build --release -p blockdb-cli
    cargo build --release --manifest-path tests/benchmarks/Cargo.toml \\
        --no-default-features --features bare --bin bare_http
    python tests/benchmarks/http_reads.py

It needs Linux and `wrk`. The variable BLOCKDB_COMMAND names another program than the release build.
All requests read one Debian package of median size, and the bare server sends the same body. The
servers take turns. The run counts only if the record has its document, and no request fails.
"""

import argparse
import gzip
import json
import re
import signal
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from http.client import HTTPConnection
from pathlib import Path
from subprocess import PIPE, Popen

from builds import Server, serve
from follow import COMMAND, ROOT, run, spread, table

DOCUMENTS = ROOT / "cli/data/packages-sample.jsonl.gz"
BARE = ROOT / "tests/benchmarks/target/release/bare_http"
RECORD = "/v1/collections/packages/records/median"


@dataclass
class Load:
    """The requests for one path, and the results of their rounds."""

    title: str
    server: Server
    path: str
    rates: list[float] = field(default_factory=list)
    processor_us: list[float] = field(default_factory=list)

    def measure(self, connections: int, seconds: int) -> None:
        before_ms = self.server.used_ms()
        url = f"http://{self.server.address}{self.path}"
        report = run("wrk", "-t1", f"-c{connections}", f"-d{seconds}", url)
        totals = re.search(r"(\d+) requests in.*Requests/sec: *([\d.]+)", report, re.DOTALL)
        if totals is None or "Non-2xx" in report or "Socket errors" in report:
            raise SystemExit(f"requests for {url} have failed:\n{report}")
        self.rates.append(float(totals[2]))
        self.processor_us.append((self.server.used_ms() - before_ms) * 1000 / int(totals[1]))


def request(server: Server, method: str, path: str, body: bytes | None = None) -> str:
    connection = HTTPConnection(server.address)
    connection.request(method, path, body, {"Content-Type": "application/json"})
    response = connection.getresponse()
    text = response.read().decode()
    connection.close()
    if response.status >= 300:
        raise SystemExit(f"{method} {path} has the status {response.status}: {text}")
    return text


@contextmanager
def serve_bare(program: Path, body: str) -> Iterator[Server]:
    with Popen([program, body], stdout=PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            yield Server(str(program), process.stdout.readline().strip(), process.pid)
        finally:
            process.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures reads over HTTP.")
    parser.add_argument("--bare", type=Path, default=BARE, help="the program bare_http")
    parser.add_argument("--connections", type=int, default=64)
    parser.add_argument("--seconds", type=int, default=2, help="of each load in a round")
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    # The servers must also end if this program is asked to end.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    lines = sorted(gzip.decompress(DOCUMENTS.read_bytes()).splitlines(), key=len)
    document = lines[len(lines) // 2]
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        server = stack.enter_context(serve(COMMAND, folder / "data"))
        request(server, "POST", "/v1/collections", b'{"name": "packages", "revisions": true}')
        request(server, "PUT", RECORD, document)
        body = request(server, "GET", RECORD)
        bare = stack.enter_context(serve_bare(options.bare, body))
        if json.loads(request(bare, "GET", RECORD))["document"] != json.loads(document):
            raise SystemExit("the record has another document")
        limit = Load("bare hyper server", bare, RECORD)
        loads = [limit, Load("`/health/live`", server, "/health/live")]
        loads.append(Load("reading a record", server, RECORD))
        for load in loads * options.rounds:
            load.measure(options.connections, options.seconds)
    print(f"The body has {len(body)} bytes; medians and ranges of {options.rounds} rounds.")
    head = [f"{options.connections} connections", "per second", "of the limit", "server's time, us"]
    rows = [
        [
            load.title,
            spread(load.rates, ",.0f"),
            spread([own / most for own, most in zip(load.rates, limit.rates, strict=True)], ".2f"),
            spread(load.processor_us, ".1f"),
        ]
        for load in loads
    ]
    table(head, rows)


if __name__ == "__main__":
    main()
