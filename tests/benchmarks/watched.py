# /// script
# requires-python = ">=3.15"
# ///
"""Measures durable writes of a plain server, and of one that others watch.

    cargo build --release -p blockdb-cli
    python tests/benchmarks/watched.py

Each turn starts a server with a new database, and inserts single documents over HTTP. The two
kinds of servers take turns. The watched one

- asks three `blockdb witness` processes, with the policy "2 of 3",
- publishes checkpoints to a folder,
- makes a backup into a folder in the middle of the turn,
- requests time stamps from an authority, which `openssl ts` plays,
- and is verified by `blockdb monitor`.

A turn is shorter than the default intervals. So the monitor and the publisher run every
`--interval` seconds instead of every 60 and 30, and their fixed costs are higher than in use.
Witnesses, authority and monitor belong on other machines, but here they share processors and disk
with the server. The monitor hashes all records again, so it has a low priority. A turn counts only
if all five have worked during its writes, and if their results are valid.
"""

import argparse
import json
import re
import selectors
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
WITNESSES = ("w1", "w2", "w3")
PATIENCE_SECONDS = 60
# Writes of this first time of a turn are not measured.
WARM_UP_SECONDS = 0.3
# The monitor must verify more leaves than this. An empty collection has fewer.
LEAVES_MIN = 10
LOW_PRIORITY = ["nice", "-n", "10"]

Command = list[str | Path]

OPENSSL_CONFIG = """\
[req]
distinguished_name = name
prompt = no
[name]
CN = tsa
[signer]
extendedKeyUsage = critical, timeStamping
[tsa]
serial = tsa.serial
signer_digest = sha256
default_policy = 1.2.3.4.1
digests = sha256
ess_cert_id_alg = sha256
"""
NEW_AUTHORITY = (
    "openssl req -x509 -config openssl.cnf -extensions signer -newkey ec"
    " -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout tsa.key -out tsa.pem -days 2"
)
ANSWER_OF_AUTHORITY = (
    "openssl ts -reply -config openssl.cnf -section tsa -queryfile query"
    " -signer tsa.pem -inkey tsa.key -out answer"
)


def run(command: Command, folder: Path) -> str:
    """Runs a command to its end, and returns its output."""
    ran = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    if ran.returncode != 0:
        raise RuntimeError(f"{command} ended with status {ran.returncode}: {ran.stderr}")
    return ran.stdout


@contextmanager
def started(command: Command, log: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a command in the folder of its log, until the block ends."""
    with log.open("wb") as output:
        process = subprocess.Popen(command, cwd=log.parent, stdout=output, stderr=output)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def port_in(log: Path) -> int:
    """Waits until a process has logged its port."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while (found := re.search(r"127\.0\.0\.1:([1-9]\d*)\D", log.read_text())) is None:
        require(time.monotonic() < deadline, f"{log.name} names no port: {log.read_text()}")
        time.sleep(0.01)
    return int(found[1])


def require(condition: bool, complaint: str) -> None:
    """Ends the benchmark if a condition is false."""
    if not condition:
        sys.exit(complaint)


def get(url: str) -> str:
    """Returns the answer of a local server."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(url, timeout=PATIENCE_SECONDS) as answer:
        return str(answer.read().decode())


class Authority(HTTPServer):
    """A time-stamping authority (RFC 3161) with the certificate `tsa.pem`."""

    def __init__(self, folder: Path) -> None:
        super().__init__(("127.0.0.1", 0), Stamp)
        self.folder = folder
        self.stamps = 0
        (folder / "openssl.cnf").write_text(OPENSSL_CONFIG)
        (folder / "tsa.serial").write_text("01\n")
        run([*NEW_AUTHORITY.split()], folder)
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Stamp(BaseHTTPRequestHandler):
    """Answers one request for a time stamp."""

    server: Authority

    def do_POST(self) -> None:
        """Passes the request to `openssl ts`."""
        folder = self.server.folder
        (folder / "query").write_bytes(self.rfile.read(int(self.headers["content-length"])))
        run([*ANSWER_OF_AUTHORITY.split()], folder)
        answer = (folder / "answer").read_bytes()
        self.send_response(200)
        self.send_header("content-type", "application/timestamp-reply")
        self.send_header("content-length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)
        self.server.stamps += 1

    def log_message(self, *_: object) -> None:
        """Keeps requests out of the output."""


@dataclass(frozen=True)
class Load:
    """The result of one turn."""

    records: int
    """Acknowledged writes, including those that were not measured."""
    per_second: float
    median_ms: float
    p99_ms: float


class Client:
    """A connection that sends the next write when the last one is acknowledged."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE_SECONDS)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.received = b""
        self.sent_at = 0.0

    def send(self, number: int) -> None:
        """Inserts a document of about 200 bytes."""
        text = b"%020d" % (number * 11400714819323198485 % 2**64) * 10
        body = b'{"key":"e-%09d","document":{"text":"%b"}}' % (number, text)
        self.received, self.sent_at = b"", time.perf_counter()
        self.socket.sendall(
            b"POST /v1/collections/events/records HTTP/1.1\r\nhost: 127.0.0.1\r\n"
            b"content-type: application/json\r\ncontent-length: %d\r\n\r\n%b" % (len(body), body)
        )

    def receive(self) -> bool:
        """Reads what has arrived. Returns whether the answer is complete."""
        piece = self.socket.recv(4096)
        require(piece != b"", "the server has closed a connection")
        self.received += piece
        head, separator, body = self.received.partition(b"\r\n\r\n")
        if not separator:
            return False
        if not head.startswith(b"HTTP/1.1 201"):
            sys.exit(f"a write has failed: {self.received!r}")
        return len(body) >= int(head.partition(b"content-length:")[2].partition(b"\r")[0])


def write(port: int, clients: int, seconds: float) -> Load:
    """Writes with this number of connections at the same time."""
    latencies: list[float] = []
    with selectors.DefaultSelector() as selector:
        for number in range(clients):
            client = Client(port)
            selector.register(client.socket, selectors.EVENT_READ, client)
            client.send(number)
        records, begin = clients, time.perf_counter() + WARM_UP_SECONDS
        while selector.get_map():
            ready = selector.select(PATIENCE_SECONDS)
            require(ready != [], "the server does not answer")
            for key, _ in ready:
                client = key.data
                if not client.receive():
                    continue
                now = time.perf_counter()
                if now >= begin:
                    latencies.append(now - client.sent_at)
                if now < begin + seconds:
                    client.send(records)
                    records += 1
                else:
                    selector.unregister(client.socket)
                    client.socket.close()
    per_second = len(latencies) / (time.perf_counter() - begin)
    percentiles = statistics.quantiles(latencies, n=100)
    return Load(records, per_second, percentiles[49] * 1000, percentiles[98] * 1000)


@dataclass(frozen=True)
class Turn:
    """One measurement, in an empty folder."""

    blockdb: Path
    folder: Path
    clients: int
    seconds: float

    def command(self, *arguments: str | Path) -> str:
        """Runs `blockdb` in the folder."""
        return run([self.blockdb, *arguments], self.folder)

    def serve(self, stack: ExitStack, config: str) -> int:
        """Starts the server, and returns its port."""
        (self.folder / "blockdb.toml").write_text(config)
        serve: Command = [self.blockdb, "--db", "data", "serve", "--config", "blockdb.toml"]
        log = self.folder / "server.log"
        stack.enter_context(started([*serve, "--listen", "127.0.0.1:0"], log))
        return port_in(log)

    def count(self, database: str) -> int:
        """Returns the number of records in a folder or a server."""
        return int(self.command("--db", database, "count", "events"))

    def plain(self) -> Load:
        """Measures a server with the default settings."""
        self.command("--db", "data", "create", "events")
        with ExitStack() as stack:
            port = self.serve(stack, "")
            load = write(port, self.clients, self.seconds)
            require(self.count(f"http://127.0.0.1:{port}") == load.records, "records are missing")
        return load

    def watched(self, authority: Authority, interval: int) -> Load:
        """Measures a server with all five defences."""
        self.command("--db", "data", "create", "events")
        keys = self.command("--db", "data", "verifier-key")
        (self.folder / "logs.txt").write_text(keys)
        with ExitStack() as stack:
            witnesses = [self.witness(stack, name) for name in WITNESSES]
            keys += "".join(witness.split()[1] + "\n" for witness in witnesses)
            (self.folder / "auditor.key").write_text(keys)
            port = self.serve(stack, self.config(witnesses, authority, interval))
            url = f"http://127.0.0.1:{port}"
            monitor: Command = [*LOW_PRIORITY, self.blockdb, "monitor", url]
            monitor += ["--verifier-key", "logs.txt", "--interval", str(interval)]
            with started(monitor, self.folder / "monitor.log") as process:
                backup = ("--db", url, "backup", "--now")
                timer = threading.Timer(self.seconds / 2, self.command, backup)
                timer.daemon = True
                stamps = authority.stamps
                timer.start()
                load = write(port, self.clients, self.seconds)
                self.check_work(url, authority.stamps - stamps)
                timer.join()
                require(process.poll() is None, "the monitor has ended")
            self.check_results(url, authority, load.records)
        return load

    def witness(self, stack: ExitStack, name: str) -> str:
        """Starts a witness, and returns its URL and its key."""
        key = self.command("witness", "serve", name, "--name", f"{name}.example", "--print-key")
        command: Command = [self.blockdb, "witness", "serve", name]
        log = self.folder / f"{name}.log"
        stack.enter_context(
            started([*command, "--logs", "logs.txt", "--listen", "127.0.0.1:0"], log)
        )
        return f"http://127.0.0.1:{port_in(log)} {key.splitlines()[0]}"

    def config(self, witnesses: list[str], authority: Authority, interval: int) -> str:
        """Returns the settings of the watched server."""
        return f"""
            [witness]
            witnesses = {json.dumps(witnesses)}
            policy = "2 of 3"
            [publish]
            place = {json.dumps(str(self.folder / "published"))}
            interval_ms = {interval * 1000}
            [backup]
            place = {json.dumps(str(self.folder / "backup"))}
            [timestamp]
            url = "http://127.0.0.1:{authority.server_port}/"
            certificate = {json.dumps(str(authority.folder / "tsa.pem"))}
        """

    def check_work(self, url: str, stamps: int) -> None:
        """Checks at the end of the writes that each defence has worked during them."""
        metrics = get(f"{url}/metrics")

        def values(name: str) -> list[float]:
            lines = re.findall(rf"^blockdb_{name}_total(?:{{.*}})? (\S+)$", metrics, re.MULTILINE)
            require(lines != [], f"the metric {name} is missing")
            return [float(value) for value in lines]

        for name in ("witness_failures", "publish_failures", "backup_failures"):
            require(max(values(name)) == 0, f"the server has counted {name}")
        # The checkpoint of the empty collection counts, too. The first backup is that of the schedule.
        for name in ("witness_cosignatures", "published_checkpoints", "backups"):
            require(min(values(name)) >= 2, f"too few {name}: {values(name)}; raise --seconds")
        require(stamps > 0, "no time stamp was requested; raise --seconds")
        state = json.loads((self.folder / "blockdb-monitor/monitor.json").read_text())
        sizes = [log["size"] for log in state["logs"].values() if log["collection"] == "events"]
        require(max(sizes, default=0) > LEAVES_MIN, f"the monitor has verified too little: {state}")

    def check_results(self, url: str, authority: Authority, records: int) -> None:
        """Checks the evidence and the backup as an auditor does."""
        require(self.count(url) == records, "records are missing")
        trust = ("--verifier-key", "auditor.key")
        self.command("monitor", url, "--verifier-key", "logs.txt", "--once")
        self.command("--db", url, "verify", *trust, "--against", "published")
        self.command("--db", "restored", "restore", "backup")
        require(0 < self.count("restored") <= records, "the backup has no records")
        stamp = ("--timestamp-authority", authority.folder / "tsa.pem")
        deadline = time.monotonic() + PATIENCE_SECONDS
        while True:
            self.command("--db", url, "prove", "events", "e-000000000", "-o", "receipt")
            try:
                self.command("check", "receipt", *trust, "--witnesses", "2", *stamp)
                return
            except RuntimeError as error:
                # The newest checkpoint gets its time stamp after its cosignatures.
                require(time.monotonic() < deadline, str(error))
                time.sleep(0.2)


def show(clients: int, pairs: list[tuple[Load, Load]]) -> None:
    """Prints the medians of both servers, and the ratios of the rounds."""
    figures: dict[str, Callable[[Load], float]] = {
        "writes per second": lambda load: load.per_second,
        "median, ms": lambda load: load.median_ms,
        "99th percentile, ms": lambda load: load.p99_ms,
    }
    for name, figure in figures.items():
        cells = [str(clients), name]
        for side in (0, 1):
            values = [figure(pair[side]) for pair in pairs]
            cells.append(spread(values, ",.2f" if "ms" in name else ",.0f"))
        cells.append(spread([figure(watched) / figure(plain) for plain, watched in pairs], ".2f"))
        print(f"| {' | '.join(cells)} |", flush=True)


def spread(values: list[float], style: str) -> str:
    """Returns the median with the least and the greatest value."""
    return f"{statistics.median(values):{style}} ({min(values):{style}} to {max(values):{style}})"


def main() -> None:
    """Runs all rounds in a temporary folder."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--blockdb", type=Path, default=ROOT / "target/release/blockdb")
    parser.add_argument("--clients", type=int, nargs="+", default=[1, 64])
    parser.add_argument("--rounds", type=int, default=4)
    parser.add_argument("--seconds", type=float, default=6, help="length of a turn")
    parser.add_argument("--interval", type=int, default=2, help="of monitor and publisher")
    parser.add_argument("--folder", type=Path, help="where to create the temporary folder")
    arguments = parser.parse_args()
    blockdb = arguments.blockdb.resolve()
    print(f"Medians of {arguments.rounds} rounds of {arguments.seconds:g} s, with their range.\n")
    print("| clients | | plain | watched | watched / plain |\n|--:|---|--:|--:|--:|", flush=True)
    with tempfile.TemporaryDirectory(dir=arguments.folder) as name:
        root = Path(name).resolve()
        authority = Authority(root)

        def measure(clients: int, is_watched: bool) -> Load:
            with tempfile.TemporaryDirectory(dir=root) as own:
                turn = Turn(blockdb, Path(own), clients, arguments.seconds)
                return turn.watched(authority, arguments.interval) if is_watched else turn.plain()

        for clients in arguments.clients:
            pairs = []
            for number in range(arguments.rounds):
                # Each kind goes first in every second round.
                order = (False, True) if number % 2 == 0 else (True, False)
                loads = {is_watched: measure(clients, is_watched) for is_watched in order}
                pairs.append((loads[False], loads[True]))
            show(clients, pairs)


if __name__ == "__main__":
    main()
