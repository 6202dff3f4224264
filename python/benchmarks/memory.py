"""Whether the memory of a busy program levels off.

    python python/benchmarks/memory.py 600
    python python/benchmarks/memory.py 60 find prove

Does what services do, for so many seconds, and prints the resident memory every 30 seconds. Once
the caches are full it must stay. With operations named, only these are done: that shows which one
keeps memory.
"""

import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import blockdb

RECORDS = 5_000
"""Records that a collection begins with."""
ROUNDS = 400
"""Rounds after which a new collection takes the place of the old one."""
PAUSE_SECONDS = 0.02
"""Rest after a round, so that the machine stays usable."""


def document(n: int) -> dict[str, Any]:
    return {"user": f"u{n % 100}", "amount_cents": n, "note": "x" * 200}


def transaction(db: blockdb.Database, events: blockdb.Collection, n: int) -> None:
    with db.transaction() as tx:
        tx[events.name].insert(document(n))
        tx[events.name].get(f"{n % RECORDS:06}")


def refuse(db: blockdb.Database, events: blockdb.Collection, n: int) -> None:
    try:
        events.insert({}, key=f"{n % RECORDS:06}")
    except blockdb.DuplicateKey:
        pass


def prove(db: blockdb.Database, events: blockdb.Collection, n: int) -> None:
    blockdb.check(events.prove(f"{n % RECORDS:06}"), verifier_key=db.verifier_key())


def watch(db: blockdb.Database, events: blockdb.Collection, n: int) -> None:
    with events.watch() as news:
        events.insert(document(n))
        news.next(timeout_ms=5_000)


OPERATIONS: dict[str, Callable[[blockdb.Database, blockdb.Collection, int], object]] = {
    "insert": lambda db, events, n: events.insert(document(n)),
    "get": lambda db, events, n: events.get(f"{n % RECORDS:06}"),
    "find": lambda db, events, n: events.find({"user": f"u{n % 100}"}, sort="-$seq").all(),
    "scan": lambda db, events, n: [r.document for r in events.scan(limit=1_000)],
    "changes": lambda db, events, n: events.changes(after=n % RECORDS, limit=1_000).all(),
    "transaction": transaction,
    "refuse": refuse,
    "prove": prove,
    "watch": watch,
}


def fresh(db: blockdb.Database, name: str) -> blockdb.Collection:
    events = db.create_collection(name)
    events.create_index("by_user", "user")
    events.insert_many((f"{n:06}", document(n)) for n in range(RECORDS))
    return events


def tell(db: blockdb.Database, seconds: float, rounds: int) -> None:
    """Prints what Linux says of this process; other systems have no such file."""
    lines = Path("/proc/self/status").read_text().splitlines()
    resident = next(int(line.split()[1]) / 1024 for line in lines if line.startswith("VmRSS:"))
    caches = db.stats().cache_bytes / 2**20
    words = f"{resident:6.1f} MB resident, {caches:5.1f} MB of it caches"
    print(f"{seconds:5.0f} s {rounds:7} rounds {words}", flush=True)


def main() -> None:
    seconds, names = int(sys.argv[1]), sys.argv[2:] or list(OPERATIONS)
    with (
        tempfile.TemporaryDirectory() as folder,
        blockdb.open(folder, durability="interval:100", memory_mb=16) as db,
    ):
        begun = told = time.monotonic()
        n = 0
        events = fresh(db, "events-0")
        while (now := time.monotonic()) < begun + seconds:
            for name in names:
                OPERATIONS[name](db, events, n)
            n += 1
            if n % ROUNDS == 0:
                db.drop_collection(events.name, purge=True)
                events = fresh(db, f"events-{n // ROUNDS}")
            if now >= told + 30:
                told += 30
                tell(db, now - begun, n)
            time.sleep(PAUSE_SECONDS)
        tell(db, seconds, n)


if __name__ == "__main__":
    main()
