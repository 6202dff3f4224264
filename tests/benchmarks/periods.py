"""Measures the proof of a period and its check, and compares them with `verify`.

    cargo build --release -p blockdb-cli
    python tests/benchmarks/periods.py target/release/blockdb

All records of one collection are in the period. The collection has no index, so `verify` has the
least work. The commands take turns, and each time is the median of a whole process. Memory is the
largest resident size of the command, without that of a server. Run it with two values of
`--records` to see that it does not grow. A million records need about 1 GB of temporary files.
"""

import argparse
import json
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

KEY = ["--verifier-key", "verifier.key"]
# The unit of `ru_maxrss`.
RSS_BYTES = 1 if sys.platform == "darwin" else 1024


@dataclass(frozen=True)
class Cost:
    """What one process has used."""

    seconds: float
    processor_seconds: float
    megabytes: float


def run(command: list[str], folder: Path) -> Cost:
    """Runs a command that must succeed."""
    start = time.perf_counter()
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL) as process:
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
    if process.returncode != 0:
        raise subprocess.CalledProcessError(process.returncode, command)
    seconds = time.perf_counter() - start
    return Cost(seconds, usage.ru_utime + usage.ru_stime, usage.ru_maxrss * RSS_BYTES / 1e6)


def store(blockdb: str, folder: Path, records: int) -> None:
    """Makes the database `data` with payments of about 150 bytes, and the file of its key."""
    source = folder / "payments.jsonl"
    with source.open("w") as lines:
        for number in range(records):
            payment = {
                "id": f"p-{number:09}",
                "customer": f"c-{number * 7919 % 10_000}",
                "amount": number * 104_729 % 100_000,
                "account": f"CH{number * 6_700_417 % 10**19:019}",
                "purpose": f"invoice {number} for the delivery of week {number % 52 + 1}",
            }
            lines.write(json.dumps(payment) + "\n")
    run([blockdb, "--db", "data", "import", "payments", source.name, "--key-field", "id"], folder)
    source.unlink()
    key = subprocess.check_output([blockdb, "--db", "data", "verifier-key"], cwd=folder)
    (folder / "verifier.key").write_bytes(key)


@contextmanager
def served(blockdb: str, folder: Path) -> Iterator[str]:
    """Serves the database, and yields its URL. A command waits for a server that is starting."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    command = [blockdb, "--db", "data", "serve", "--listen", address]
    with subprocess.Popen(
        command, cwd=folder, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    ) as server:
        try:
            yield f"http://{address}"
        finally:
            server.terminate()


def measure(blockdb: str, folder: Path, database: str, rounds: int) -> None:
    """Prints the rows for one way to reach the database."""
    period = ["--since", "2020-01-01", "--until", datetime.now(UTC).isoformat()]
    commands = {
        "verify": ["--db", database, "verify", "payments"],
        "evidence": ["--db", database, "evidence", "payments", *period, "-o", "month.period"],
        "check": ["check", "month.period", *period],
    }
    costs: dict[str, list[Cost]] = {name: [] for name in commands}
    for _ in range(rounds):
        for name, arguments in commands.items():
            costs[name].append(run([blockdb, *arguments, *KEY], folder))
        (folder / "month.period").unlink()

    way = "server" if "://" in database else "folder"
    seconds = {name: statistics.median(it.seconds for it in costs[name]) for name in costs}
    for name, each in costs.items():
        processor = statistics.median(it.processor_seconds for it in each)
        memory = max(it.megabytes for it in each)
        print(f"| {way}: `{name}` | {seconds[name]:.2f} | {processor:.2f} | {memory:.0f} |")
    ratio = (seconds["evidence"] + seconds["check"]) / seconds["verify"]
    print(f"| {way}: `evidence` and `check`, divided by `verify` | {ratio:.2f} | | |", flush=True)


def main() -> None:
    """Prints one table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("blockdb", type=Path, help="the path of the command")
    parser.add_argument("--records", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    blockdb = str(arguments.blockdb.resolve())
    with tempfile.TemporaryDirectory(prefix="blockdb-periods-") as name:
        folder = Path(name)
        store(blockdb, folder, arguments.records)
        print(f"| {arguments.records:,} records | seconds | processor seconds | memory, MB |")
        print("|---|---:|---:|---:|")
        measure(blockdb, folder, "data", arguments.rounds)
        with served(blockdb, folder) as url:
            measure(blockdb, folder, url, arguments.rounds)


if __name__ == "__main__":
    main()
