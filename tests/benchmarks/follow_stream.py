# /// script
# requires-python = ">=3.15"
# ///
"""Compares the speed of the stream of `follow` between builds.

    python tests/benchmarks/follow_stream.py OLD NEW

Each build has its own slot and folder. In each round, they read the same backlog one after the
other, in alternating order: one of `pgbench`, and one of large transactions. The table has the
medians. It needs the same as `follow.py`.
"""

import argparse
import signal
import statistics
import tempfile
import time
from collections import defaultdict
from pathlib import Path

from follow import ACTIVE, WHOLE_ROWS, Source, postgres, sql, started, table, wait


def read(source: Source, end: str) -> float:
    """The seconds until a new follower has stored everything up to `end`."""
    wait(lambda: sql(source.url, ACTIVE) == "0")
    begun = time.monotonic()
    with started(*source.follow) as follower:
        source.reach(source.slot, end, follower)
        return time.monotonic() - begun


def measure(sources: list[Source], rounds: int, size: int) -> list[list[str]]:
    for source in sources:
        with started(*source.follow) as follower:
            source.wait_for_copies(follower)
    writer = sources[0]
    rates: dict[tuple[str, Source], list[float]] = defaultdict(list)
    loads = ("pgbench", "large transactions")
    for number in range(rounds):
        for load in loads:
            if load == "pgbench":
                changes = 4 * writer.pgbench(size)
            else:
                changes = size * WHOLE_ROWS
                for first in range(0, changes, WHOLE_ROWS):
                    writer.insert(number * changes + first, WHOLE_ROWS)
            end = writer.end()
            for source in sources[:: -1 if number % 2 else 1]:
                rates[load, source].append(changes / read(source, end))
    return [
        [load, *(f"{statistics.median(rates[load, it]):,.0f}" for it in sources)]
        for load in loads
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description="Compares builds of blockdb follow.")
    parser.add_argument("builds", nargs="+")
    parser.add_argument("--rounds", type=int, default=4)
    parser.add_argument(
        "--size",
        type=int,
        default=12,
        help="seconds of pgbench, and large transactions",
    )
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        folder.chmod(0o755)
        with postgres(folder / "source", 1, "dtgvp") as url:
            sql(url, "ALTER DATABASE postgres SET synchronous_commit = off")
            sources = [
                Source(url, folder / f"history{number}", build, f"build{number}")
                for number, build in enumerate(options.builds)
            ]
            rows = measure(sources, options.rounds, options.size)
    table(["changes/s", *options.builds], rows)


if __name__ == "__main__":
    main()
