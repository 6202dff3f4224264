# /// script
# requires-python = ">=3.15"
# dependencies = ["psycopg[binary]==3.3.11"]
# ///
"""Measures calls from Python and Node: embedded against SQLite, and a server against PostgreSQL.

    cargo build --release -p blockdb-cli
    cargo xtask package python
    cargo xtask package node
    python -m pip install --no-index --find-links target/dist/python blockdb
    python -m pip install 'psycopg[binary]==3.3.11'
    npm install --prefix target/bench/node target/dist/node/*.tgz better-sqlite3@12.11.1 pg@8.23.1
    python tests/benchmarks/clients.py [DOCUMENTS.jsonl.gz]

It has the needs and variables of `follow.py`. The programs in `client` make the calls, each system
in a process of its own. They take objects and return objects. `--pairs`, `--works` and `--clients`
choose a part of the rows, as in `--pairs python-server --works get find --clients 1`.

- Each system has two collections with a key and an index on one field. Reads use the one with the
  documents of the file. Writes add the same documents to the other one, under new keys.
- Every write is durable when its call returns. SQLite has WAL and `synchronous=FULL`, and
  PostgreSQL has `jsonb` and its default settings for durability. Both have prepared statements and
  an expression index. Both servers are reached over TCP.
- Clients are threads in Python, and concurrent loops in Node. They share one handle of BlockDB, and
  have a connection each to PostgreSQL. better-sqlite3 blocks, so its clients take turns.
- The bare write overwrites a part of a file with one document and calls `fdatasync`. It has a row
  next to each single insert of one client.
- The builds are those of `docs/start/install.md`.

In a round, the systems make the same calls, one after the other. A ratio above 1 means that BlockDB
is faster. The run counts only if each system returns the documents of the file.
"""

import argparse
import gzip
import json
import os
import random
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import cycle, islice
from pathlib import Path
from typing import Any

from builds import serve
from follow import COMMAND, ROOT, empty_postgres, sql, table

CLIENT = Path(__file__).resolve().parent / "client"
FOUND = 50
WORKS = {"batch": "batch", "insert": "insert", "get": "get", "find": f"{FOUND} records by an index"}
# Language, system of BlockDB, and its peer.
PAIRS = {
    "python-embedded": ("python", "embedded", "sqlite"),
    "python-server": ("python", "server", "postgres"),
    "node-embedded": ("node", "embedded", "sqlite"),
    "node-sync": ("node", "sync", "sqlite"),
    "node-server": ("node", "server", "postgres"),
}
CHECKED_KEYS = 200
BARE_FILE_BYTES = 4 << 20

# A key, and the number of its document in the file.
Item = tuple[str, int]


class Workload:
    """Chooses the arguments of calls, and checks their results."""

    def __init__(self, documents: list[Any], key: str, field: str, batch: int) -> None:
        self.documents, self.field, self.batch = documents, field, batch
        self.stored = [(str(document[key]), number) for number, document in enumerate(documents)]
        self.written: list[Item] = []
        counts = Counter(document.get(field) for document in documents)
        self.values = [it for it, count in counts.items() if isinstance(it, str) and count >= FOUND]
        if not self.values:
            raise SystemExit(f"no text is in the field {field} of {FOUND} documents; give --field")
        self.chance = random.Random(1)

    def new_items(self, count: int) -> list[Item]:
        first = len(self.written)
        for position in range(first, first + count):
            lap, number = divmod(position, len(self.stored))
            self.written.append((f"{lap:05}/{self.stored[number][0]}", number))
        return self.written[first:]

    def arguments(self, work: str, calls: int) -> list[Any]:
        if work == "get":
            return [key for key, _ in self.chance.choices(self.stored, k=calls)]
        if work == "find":
            return list(islice(cycle(self.values), calls))
        return [self.new_items(self.batch if work == "batch" else 1) for _ in range(calls)]

    def check(self, client: Client) -> None:
        for name, items in (("stored", self.stored), ("written", self.written)):
            chosen = self.chance.sample(items, min(CHECKED_KEYS, len(items)))
            found = client.results(name, "get", [key for key, _ in chosen])
            if found != [self.documents[number] for _, number in chosen]:
                raise SystemExit(f"{client.name} returns other documents by key")
            if client.results(name, "count", [None]) != [len(items)]:
                raise SystemExit(f"{client.name} does not have {len(items)} records")
        # Without a sort, each system may choose other records among the matching ones.
        known = {json.dumps(document, sort_keys=True) for document in self.documents}
        pages = client.results("stored", "find", self.values)
        for value, page in zip(self.values, pages, strict=True):
            texts = {json.dumps(it, sort_keys=True) for it in page if it[self.field] == value}
            if len(page) != FOUND or len(texts & known) != FOUND:
                raise SystemExit(f"{client.name} finds other documents for {value}")


class Client:
    """A running program of the folder `client`. Each line to it is answered by one line."""

    def __init__(self, process: subprocess.Popen[str], setup: dict[str, Any]) -> None:
        self.process = process
        self.name: str = setup["system"]
        self.name = self.ask(setup)

    def ask(self, request: dict[str, Any]) -> Any:
        assert self.process.stdin is not None and self.process.stdout is not None
        print(json.dumps(request), file=self.process.stdin, flush=True)
        answer = self.process.stdout.readline()
        if not answer:
            raise SystemExit(f"the client of {self.name} has ended")
        return json.loads(answer)

    def results(self, collection: str, work: str, arguments: list[Any]) -> Any:
        return self.ask({"collection": collection, "work": work, "arguments": arguments})

    def seconds(self, work: str, arguments: list[Any], clients: int) -> float:
        collection = "stored" if work in ("get", "find") else "written"
        request = {"collection": collection, "work": work, "arguments": arguments}
        return float(self.ask(request | {"clients": clients}))


class BareFile:
    """The limit of single inserts. Its blocks exist already, so a sync writes no metadata."""

    name = "bare write and sync"

    def __init__(self, descriptor: int, documents: list[Any]) -> None:
        self.descriptor, self.offset = descriptor, 0
        self.texts = [json.dumps(document).encode() for document in documents]
        # Larger writes would create large pages in the cache, which are slower to write back.
        for offset in range(0, BARE_FILE_BYTES, 4096):
            os.pwrite(descriptor, bytes(4096), offset)
        os.fsync(descriptor)

    def seconds(self, work: str, arguments: list[Any], clients: int) -> float:
        begun = time.perf_counter()
        for [(_, number)] in arguments:
            if self.offset + len(self.texts[number]) > BARE_FILE_BYTES:
                self.offset = 0
            self.offset += os.pwrite(self.descriptor, self.texts[number], self.offset)
            os.fdatasync(self.descriptor)
        return time.perf_counter() - begun


@contextmanager
def client_of(
    language: str, system: str, folder: Path, setup: dict[str, Any], node: Path
) -> Iterator[Client]:
    """Runs a client with a new database, and its server if it has one."""
    programs = {
        "python": [sys.executable, str(CLIENT / "client.py")],
        "node": ["node", str(CLIENT / "client.mjs"), str(node.resolve())],
    }
    with ExitStack() as stack:
        place = str(folder / system)
        if system == "server":
            place = f"http://{stack.enter_context(serve(COMMAND, folder / system)).address}"
        elif system == "postgres":
            place = stack.enter_context(empty_postgres(folder / system, "-c shared_buffers=256MB"))
            if sql(place, "SHOW fsync; SHOW synchronous_commit").split() != ["on", "on"]:
                raise SystemExit("the commits of PostgreSQL are not durable")
        pipe = subprocess.PIPE
        process = subprocess.Popen(programs[language], stdin=pipe, stdout=pipe, text=True)
        # The client ends when its input is closed.
        yield Client(stack.enter_context(process), setup | {"system": system, "place": place})


def spread(values: list[float], form: str) -> str:
    return f"{statistics.median(values):{form}} ({min(values):{form}} to {max(values):{form}})"


def race(
    systems: list[Client | BareFile],
    workload: Workload,
    work: str,
    clients: int,
    options: argparse.Namespace,
) -> list[list[str]]:
    """Returns a row for each peer. The first system is BlockDB."""

    def turn(calls: int, is_reversed: bool) -> list[float]:
        arguments, step = workload.arguments(work, calls), -1 if is_reversed else 1
        return [system.seconds(work, arguments, clients) for system in systems[::step]][::step]

    # Finding the number of calls for a round also warms up the systems.
    calls = clients
    turn(calls, False)
    while (longest_s := max(turn(calls, False))) < options.seconds / 4:
        calls *= 3
    calls = clients * max(round(calls / clients * options.seconds / longest_s), 1)
    count = calls * (workload.batch if work == "batch" else 1)
    rounds = [turn(calls, number % 2 == 1) for number in range(options.rounds)]
    ours, *others = ([count / it for it in seconds] for seconds in zip(*rounds, strict=True))
    return [
        [
            f"{WORKS[work]}, {clients} client{'s' * (clients > 1)}",
            spread(ours, ",.0f"),
            peer.name,
            spread(theirs, ",.0f"),
            spread([own / other for own, other in zip(ours, theirs, strict=True)], ".2f"),
        ]
        for peer, theirs in zip(systems[1:], others, strict=True)
    ]


def compare(pair: str, documents: list[Any], options: argparse.Namespace) -> None:
    """Prints the table of a pair."""
    language, own, peer = PAIRS[pair]
    workload = Workload(documents, options.key, options.field, options.batch)
    setup = {"documents": documents, "field": options.field}
    setup |= {"found": FOUND, "connections": max(options.clients)}
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=options.folder)))
        folder.chmod(0o755)
        both = [
            stack.enter_context(client_of(language, system, folder, setup, options.node))
            for system in (own, peer)
        ]
        bare = BareFile(stack.enter_context((folder / "bare").open("wb")).fileno(), documents)
        firsts = range(0, len(documents), options.batch)
        batches = [workload.stored[first : first + options.batch] for first in firsts]
        for client in both:
            client.results("stored", "batch", batches)
            client.results("stored", "analyze", [None])
        # Batches are last, because their background work would slow down the other rows.
        rows: dict[str, list[list[str]]] = {work: [] for work in WORKS}
        for work in filter(options.works.__contains__, reversed(WORKS)):
            for clients in [1] if own == "sync" else options.clients:
                limit = [bare] if (work, clients) == ("insert", 1) else []
                rows[work] += race([*both, *limit], workload, work, clients, options)
        for client in both:
            workload.check(client)
    head = [f"{pair}, per second", both[0].name, "peer", "its result", "ratio"]
    table(head, [row for work in WORKS for row in rows[work]])
    sys.stdout.flush()


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures calls from Python and Node.")
    add = parser.add_argument
    add("documents", nargs="?", type=Path, default=ROOT / "cli/data/packages-sample.jsonl.gz")
    add("--records", type=int, help="use only the first documents of the file")
    add("--key", default="name", help="a field with unique values")
    add("--field", default="section", help="the indexed field, with texts")
    add("--batch", type=int, default=1000, help="records in a batch")
    add("--seconds", type=float, default=0.2, help="of the slowest system in a round")
    add("--rounds", type=int, default=5)
    add("--pairs", nargs="+", choices=PAIRS, default=PAIRS)
    add("--works", nargs="+", choices=WORKS, default=WORKS)
    add("--clients", nargs="+", type=int, default=[1, 16], help="blockdb/sync always has one")
    add("--node", type=Path, default=ROOT / "target/bench/node", help="has the node_modules")
    add("--folder", type=Path, help="where to create the temporary folders")
    options = parser.parse_args()
    # The servers must also end if this program is asked to end.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    opened = gzip.open if options.documents.suffix == ".gz" else open
    with opened(options.documents, "rb") as file:
        documents = [json.loads(line) for line in islice(file, options.records)]
    print(f"{len(documents):,} documents; medians and ranges of {options.rounds} rounds.")
    print(f"Batches have {options.batch:,} records. Their rows count records, the others calls.")
    for pair in options.pairs:
        compare(pair, documents, options)


if __name__ == "__main__":
    main()
