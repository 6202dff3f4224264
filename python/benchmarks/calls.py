"""What a call costs in microseconds, compared with Rust or another version of the package.

    python python/benchmarks/calls.py
    python python/benchmarks/calls.py --python OTHER/bin/python
    cargo build --release -p blockdb-python --examples
    python python/benchmarks/calls.py --rust target/release/examples/calls

`--python` names the interpreter of an environment in which the other version is installed. Use
release builds, on a machine that does nothing else. All programs make the same calls on new
databases with `durability="none"`, ten times in turns. The table shows the fastest round of each
call, because other programs on the machine can only make a round slower.
"""

import argparse
import asyncio
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from itertools import cycle
from typing import Any

import blockdb
from blockdb import aio

CALLS = 100_000
FINDS = 5_000
AWAITED = 2_000
RECORDS = 200_000
ROUNDS = 10


def document(n: int) -> dict[str, Any]:
    """A document whose encoding has about 256 bytes."""
    return {
        "user": f"user-{n:08}",
        "action": "transfer",
        "amount_cents": n,
        "balance": n / 8,
        "ok": True,
        "tags": ["a", "b"],
        "note": "x" * 140,
        "from": {"country": "DE", "bank": "0123456789"},
    }


def micros(count: int, act: Callable[[], Any]) -> float:
    """Returns the microseconds that `act` takes for each of `count` calls or records."""
    begun = time.perf_counter()
    act()
    return (time.perf_counter() - begun) * 1e6 / count


def blocking(folder: str) -> dict[str, float]:
    with blockdb.open(folder, durability="none") as db:
        many, one = db.create_collection("many"), db.create_collection("one")
        items = ((f"{n:08}", document(n)) for n in range(RECORDS))
        keys = [f"{n:08}" for n in range(CALLS)]
        documents = [document(n) for n in range(1000)]

        def get() -> None:
            for key in keys:
                many.get(key)

        def insert() -> None:
            for key, each in zip(keys, cycle(documents), strict=False):
                one.insert(each, key)

        def find() -> None:
            for n in range(FINDS):
                many.find({"user": f"user-{n:08}"}).first()

        took = {
            "insert_many, per record": micros(RECORDS, lambda: many.insert_many(items)),
            "scan, per record": micros(RECORDS, lambda: sum(1 for _ in many.scan())),
            "scan and read, per record": micros(
                RECORDS, lambda: sum(len(record.document) for record in many.scan())
            ),
            "get": micros(CALLS, get),
            "insert": micros(CALLS, insert),
        }
        many.create_index("by_user", "user")
        return {**took, "find one": micros(FINDS, find)}


async def awaited(folder: str) -> dict[str, float]:
    async with aio.open(folder, durability="none") as db:
        events = await db.create_collection("events")
        begun = time.perf_counter()
        for n in range(AWAITED):
            await events.insert(document(n), f"{n:08}")
        inserted = time.perf_counter()
        for n in range(AWAITED):
            await events.get(f"{n:08}")
        read = time.perf_counter()
        return {
            "await insert": (inserted - begun) * 1e6 / AWAITED,
            "await get": (read - inserted) * 1e6 / AWAITED,
        }


def shown(call: str, rounds: list[dict[str, float]]) -> str:
    """Returns the shortest time of a call. Rust makes no awaited calls."""
    return f"{min(each[call] for each in rounds):.2f}" if call in rounds[0] else "-"


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--python", help="interpreter with another version of the package")
    parser.add_argument("--rust", help="the program target/release/examples/calls")
    parser.add_argument("--folder", help=argparse.SUPPRESS)
    given = parser.parse_args()
    if given.folder:
        awaits = asyncio.run(awaited(f"{given.folder}/awaited"))
        print(json.dumps({**blocking(f"{given.folder}/blocking"), **awaits}))
        return

    programs = {"this package": [sys.executable, __file__, "--folder"]}
    if given.python:
        programs["the other one"] = [given.python, __file__, "--folder"]
    if given.rust:
        programs["Rust"] = [given.rust]
    rounds: dict[str, list[dict[str, float]]] = {name: [] for name in programs}
    for _ in range(ROUNDS):
        for name, program in programs.items():
            with tempfile.TemporaryDirectory() as folder:
                rounds[name].append(json.loads(subprocess.check_output([*program, folder])))
    print(f"{'microseconds':28}", *(f"{name:>14}" for name in programs))
    for call in rounds["this package"][0]:
        print(f"{call:28}", *(f"{shown(call, took):>14}" for took in rounds.values()))


if __name__ == "__main__":
    main()
