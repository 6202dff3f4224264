# /// script
# requires-python = ">=3.15"
# ///
"""Measures a backup that follows the log: what it costs writers, and what a lost disk costs.

    cargo build --release -p blockdb-cli
    python tests/benchmarks/backups.py

Servers with and without a backup take turns in durable writes over HTTP. Then a server is killed
under load and loses its folder, and the restore shows the age of the oldest write that is lost.
With `--bucket`, the variables of AWS must name a service.
"""

import argparse
import random
import shutil
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from watched import ROOT, Client, Command, port_in, run, started, write


@dataclass(frozen=True)
class Server:
    """A running server with the collection `events`."""

    process: subprocess.Popen[bytes]
    port: int
    folder: Path
    place: str


@contextmanager
def serving(program: Path, bucket: str | None, *, has_backup: bool) -> Iterator[Server]:
    """Runs a server with a new database, and with a new destination if it `has_backup`."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        place = f"{bucket}/{folder.name}" if bucket else str(folder / "backup")
        (folder / "settings.toml").write_text(f"[backup]\nplace = '{place}'" if has_backup else "")
        run([program, "--db", "data", "create", "events"], folder)
        options = ["--listen", "127.0.0.1:0", "--config", "settings.toml"]
        with started([program, "--db", "data", "serve", *options], folder / "log") as process:
            port = port_in(folder / "log")
            if has_backup:
                run([program, "--db", f"http://127.0.0.1:{port}", "backup", "--now"], folder)
            yield Server(process, port, folder, place)


def lost_seconds(program: Path, server: Server, seconds: float) -> float:
    """Writes for some seconds, and kills the server. Returns the age of the oldest lost write."""
    client = Client(server.port)
    acknowledged: list[float] = []
    end = time.perf_counter() + seconds
    while time.perf_counter() < end:
        client.send(len(acknowledged))
        while not client.receive():
            pass
        acknowledged.append(time.perf_counter())
    server.process.kill()
    killed = time.perf_counter()
    server.process.wait()
    client.socket.close()
    shutil.rmtree(server.folder / "data")
    again: Command = [program, "--db", "again"]
    run([*again, "restore", server.place], server.folder)
    run([*again, "verify"], server.folder)
    count = int(run([*again, "count", "events"], server.folder))
    return killed - acknowledged[count] if count < len(acknowledged) else 0.0


def main() -> None:
    """Prints the measurements."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=Path, default=ROOT / "target/release/blockdb")
    parser.add_argument("--bucket", help="s3://bucket/prefix, instead of a folder")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=10)
    parser.add_argument("--kills", type=int, default=30)
    options = parser.parse_args()
    program, bucket = options.program.resolve(), options.bucket

    def rate(clients: int, *, has_backup: bool) -> float:
        with serving(program, bucket, has_backup=has_backup) as server:
            return write(server.port, clients, options.seconds).per_second

    for clients in (1, 64) if options.rounds else ():
        rates = [
            (rate(clients, has_backup=False), rate(clients, has_backup=True))
            for _ in range(options.rounds)
        ]
        ratios = sorted(backed_up / plain for plain, backed_up in rates)
        print(
            f"{clients} clients: {statistics.median(plain for plain, _ in rates):,.0f} writes/s, "
            f"with a backup {statistics.median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})"
        )

    moments = random.Random(1)
    losses = []
    for _ in range(options.kills):
        with serving(program, bucket, has_backup=True) as server:
            losses.append(lost_seconds(program, server, moments.uniform(2, 4)))
    if losses:
        print(f"seconds lost: median {statistics.median(losses):.2f}, most {max(losses):.2f}")


if __name__ == "__main__":
    main()
