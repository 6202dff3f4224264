"""Measures how much idle feeds of one collection slow the inserts into another one.

    BLOCKDB_COMMAND=target/release/blockdb python tests/benchmarks/idle_feeds.py

It needs the package `blockdb`. Two servers take turns, and one of them has the feeds, whose clients
are in another process. The figures are the medians of the rounds.
"""

import argparse
import multiprocessing
import statistics
import tempfile
import time
from multiprocessing.synchronize import Event
from pathlib import Path

from forward import serve

import blockdb

FEEDS_PER_CLIENT = 5_000
INSERTS_PER_ROUND = 500


def hold_feeds(url: str, count: int, is_ready: Event, is_done: Event) -> None:
    clients = [blockdb.connect(url) for _ in range(0, count, FEEDS_PER_CLIENT)]
    feeds = [clients[number // FEEDS_PER_CLIENT]["quiet"].watch() for number in range(count)]
    is_ready.set()
    is_done.wait()
    # A feed that has ended would cost nothing.
    clients[0]["quiet"].insert({})
    assert all(feed.next(timeout_ms=60_000) for feed in feeds)


def microseconds_per_insert(collection: blockdb.Collection) -> float:
    started = time.perf_counter()
    for number in range(INSERTS_PER_ROUND):
        collection.insert({"n": number})
    return 1e6 * (time.perf_counter() - started) / INSERTS_PER_ROUND


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--feeds", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=15)
    arguments = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as folder,
        serve(Path(folder, "plain"), "", None) as plain,
        serve(Path(folder, "watched"), "", None) as watched,
    ):
        urls = [f"http://{server.address}" for server in (plain, watched)]
        watched.run("create", "quiet")
        collections = [blockdb.connect(url).create_collection("busy") for url in urls]
        is_ready, is_done = multiprocessing.Event(), multiprocessing.Event()
        holder = multiprocessing.Process(
            target=hold_feeds, args=(urls[1], arguments.feeds, is_ready, is_done), daemon=True
        )
        holder.start()
        while not is_ready.wait(1):
            assert holder.is_alive()
        rounds = [list(map(microseconds_per_insert, collections)) for _ in range(arguments.rounds)]
        is_done.set()
        holder.join()
        assert holder.exitcode == 0
    without, with_feeds = map(statistics.median, zip(*rounds, strict=True))
    print(f"{without:,.0f} µs, and {with_feeds:,.0f} µs with feeds: {with_feeds / without:.2f}")


if __name__ == "__main__":
    main()
