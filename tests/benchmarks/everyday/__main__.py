"""Measures the everyday calls of an application, against SQLite and PostgreSQL.

    cargo build --release -p blockdb-cli
    cargo xtask package python
    cargo xtask package node
    python -m pip install --no-index --find-links target/dist/python blockdb
    python -m pip install 'psycopg[binary]==3.3.11' pydantic pandas pyarrow
    npm install --prefix target/bench/node target/dist/node/*.tgz better-sqlite3@12.11.1 pg@8.23.1
    cd tests/benchmarks
    python -m everyday --records 1000 300000 3000000

It has the needs and variables of `follow.py`. `--pairs` and `--calls` choose a part of the rows, as
in `--pairs python-server --calls count update`. `--seed` gives other data and other arguments.

- Each system has one client in a process of its own. It takes objects and returns objects.
- The peers have typed columns, the same indexes and prepared statements. They write each change of
  an account to a table of revisions too.
- Every write is durable when its call returns. SQLite has WAL and `synchronous=FULL`, and
  PostgreSQL has its default settings for durability. Both servers are reached over TCP.

In a round, both systems make the same calls, one after the other. A ratio above 1 means that
BlockDB is faster. The run ends if the two return different results.
"""

import argparse
import signal
import statistics
import sys
import tempfile
from contextlib import ExitStack
from itertools import batched
from pathlib import Path
from typing import NamedTuple

from everyday.clients import PAIRS, Client, running_client
from everyday.workload import BATCH_RECORDS, CALLS, Call, Workload
from follow import ROOT, spread, table

COMPARED_CALLS = 3
BATCHES_PER_REQUEST = 20


class Row(NamedTuple):
    call: Call
    own_us: float
    peer_us: float
    ratios: list[float]

    @property
    def ratio(self) -> float:
        return statistics.median(self.ratios)


def compare_results(own: Client, peer: Client, call: Call, workload: Workload) -> None:
    arguments = [call.argument(workload) for _ in range(COMPARED_CALLS)]
    results = [client.results(call.name, arguments) for client in (own, peer)]
    if results[0] != results[1]:
        shown = "\n".join(f"{result!s:.500}" for result in results)
        raise SystemExit(f"{own.name} and {peer.name} differ in {call.name}:\n{shown}")


def race(
    own: Client, peer: Client, call: Call, workload: Workload, options: argparse.Namespace
) -> Row:
    def turn(count: int, is_reversed: bool) -> list[float]:
        arguments = [call.argument(workload) for _ in range(count)]
        step = -1 if is_reversed else 1
        return [it.seconds(call.name, arguments) / count for it in [own, peer][::step]][::step]

    compare_results(own, peer, call, workload)
    # Finding the number of calls for a round also warms up the systems.
    count = 1
    while (longest_s := max(turn(count, False))) * count < options.seconds / 4:
        if count * 3 > call.count_max:
            break
        count *= 3
    count = min(max(round(options.seconds / longest_s), 1), call.count_max)
    rounds = [turn(count, number % 2 == 1) for number in range(options.rounds)]
    own_us, peer_us = (statistics.median(it) * 1e6 for it in zip(*rounds, strict=True))
    return Row(call, own_us, peer_us, [peer_s / own_s for own_s, peer_s in rounds])


def load(own: Client, peer: Client, workload: Workload) -> Row:
    """Stores the records that the other calls read, and returns the row of the load."""
    seconds = [0.0, 0.0]
    batches = batched(workload.first_events(), BATCH_RECORDS, strict=False)
    for request in batched(batches, BATCHES_PER_REQUEST, strict=False):
        for number, client in enumerate((own, peer)):
            seconds[number] += client.seconds("load", list(request))
    notes = workload.first_notes()
    for client in (own, peer):
        client.results("load_notes", [notes])
        client.results("open_account", workload.first_accounts())
        client.results("update", workload.first_updates())
        client.results("settle", [None])
    own_us, peer_us = (it * 1e6 * BATCH_RECORDS / workload.record_count for it in seconds)
    return Row(CALLS["load"], own_us, peer_us, [peer_us / own_us])


def print_rows(title: str, peer: str, rows: list[Row]) -> None:
    """Prints the worst gap first."""
    cells = [
        [row.call.title, f"{row.own_us:,.1f}", f"{row.peer_us:,.1f}", spread(row.ratios, ".2f")]
        for row in sorted(rows, key=lambda row: row.ratio)
    ]
    table([title, "BlockDB, us", f"{peer}, us", "ratio"], cells)
    sys.stdout.flush()


def measure(pair: str, record_count: int, options: argparse.Namespace) -> list[Row]:
    workload = Workload(record_count, options.seed)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=options.folder)))
        folder.chmod(0o755)
        own, peer = (
            stack.enter_context(running_client(system, folder, options.node))
            for system in PAIRS[pair]
        )
        rows = [load(own, peer, workload)]
        for name, call in CALLS.items():
            if name != "load" and name in options.calls and name in own.calls & peer.calls:
                rows.append(race(own, peer, call, workload, options))
        # This read shows whether both have stored the same.
        compare_results(own, peer, Call("totals", "totals", lambda _: None), workload)
        print_rows(f"{pair}, {record_count:,} records", peer.name, rows)
    return rows


def summary(pair: str, record_count: int, rows: list[Row]) -> list[str]:
    everyday = [row for row in rows if row.call.is_everyday]
    worst = min(everyday, key=lambda row: row.ratio)
    mean = statistics.geometric_mean(row.ratio for row in everyday)
    return [pair, f"{record_count:,}", f"{mean:.2f}", f"{worst.ratio:.2f}", worst.call.title]


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures the everyday calls of an application.")
    add = parser.add_argument
    add("--records", nargs="+", type=int, default=[300_000])
    add("--seed", type=int, default=1)
    add("--seconds", type=float, default=0.1, help="of the slower system in a round")
    add("--rounds", type=int, default=5)
    add("--pairs", nargs="+", choices=PAIRS, default=PAIRS)
    add("--calls", nargs="+", choices=CALLS, default=CALLS)
    add("--node", type=Path, default=ROOT / "target/bench/node", help="has the node_modules")
    add("--folder", type=Path, help="where to create the temporary folders")
    options = parser.parse_args()
    # The servers must also end if this program is asked to end.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    print(f"Medians and ranges of {options.rounds} rounds, with the seed {options.seed}.")
    summaries = [
        summary(pair, record_count, measure(pair, record_count, options))
        for pair in options.pairs
        for record_count in options.records
    ]
    table(["everyday calls", "records", "geometric mean", "worst", "its call"], summaries)


if __name__ == "__main__":
    main()
