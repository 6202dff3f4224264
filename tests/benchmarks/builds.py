"""Compares the processor time that two builds of BlockDB need for the same queries.

    python tests/benchmarks/builds.py EARLIER_COMMAND target/release/blockdb

It needs Linux, and no packages. Each build serves a database with the same events. The queries are
typical for a log of events, and are sent over HTTP. So a build that counts the values which a query
leaves out always counts them. The servers take turns, and the fastest answer of each one counts.
"""

import argparse
import http.client
import json
import os
import random
import statistics
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

ACTIONS = "login logout read list create update delete export approve pay refund grant".split()
# A server is idle if it works for less than this in a second.
IDLE_MS = 20

ONE_USER = {"filter": {"user": "user-04711"}, "limit": 1000}
LAST_DAY = {"filter": {"at": {"$gte": "2026-02-14T00:00:00.000Z"}}, "by": ["action"]}
PER_DAY = {"per": "day", "time": "at"}
DENIALS = {"filter": {"outcome": "denied"}, "by": ["user"], "sort": ["-count"], "limit": 10}
RARE = {"filter": {"message": {"$words": "Quokka", "$contains": "Quokka"}}}

# The fields that get an index, and the queries that follow: title, route and body.
STAGES: list[tuple[list[str], list[tuple[str, str, dict[str, Any]]]]] = [
    (
        [],
        [
            ("all events of one user", "find", ONE_USER),
            ("last 24 hours, per action", "aggregate", LAST_DAY),
            ("count per day", "aggregate", PER_DAY),
            ("count and sum per action", "aggregate", {"by": ["action"], "sum": ["cents"]}),
            ("ten users with most denials", "aggregate", DENIALS),
            ("ten largest amounts", "find", {"sort": ["-cents"], "limit": 10}),
        ],
    ),
    (
        ["user", "at"],
        [
            ("all events of one user, with an index", "find", ONE_USER),
            ("last 24 hours, with an index", "aggregate", LAST_DAY),
            ("count per day, with an index", "aggregate", PER_DAY),
        ],
    ),
    (
        ["$words(message)"],
        [
            ("a word in the message", "find", RARE),
            ("the same, in any case", "find", {"filter": {"message": {"$words": "quokka"}}}),
        ],
    ),
]


def events(total: int) -> Iterator[dict[str, Any]]:
    """Audit events of 45 days and 10,000 users. Twenty messages have a rare word."""
    chance = random.Random(1)
    for number in range(total):
        at = datetime(2026, 1, 1) + timedelta(days=45) * number / total
        action, invoice = chance.choice(ACTIONS), chance.randrange(1_000_000)
        client = "browser" if number % max(total // 20, 1) else "Quokka"
        yield {
            "at": at.isoformat(timespec="milliseconds") + "Z",
            "user": f"user-{chance.randrange(10_000):05}",
            "action": action,
            "outcome": ("denied", "failed", "allowed")[min(chance.randrange(20), 2)],
            "cents": chance.randrange(1_000_000),
            "ip": f"10.{chance.randrange(16)}.{chance.randrange(256)}.{chance.randrange(256)}",
            "resource": f"/invoices/{invoice}",
            "region": chance.choice(("eu-west", "eu-central", "us-east", "us-west")),
            "message": f"Request to {action} the invoice {invoice} came from {client}",
        }


@dataclass
class Server:
    command: str
    address: str
    pid: int

    def run(self, *arguments: str) -> None:
        command = [self.command, "--db", f"http://{self.address}", *arguments]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    def used_ms(self) -> float:
        """The processor time of all threads. The id of the clock is as in clock_getcpuclockid."""
        return time.clock_gettime(~self.pid << 3 | 2) * 1000

    def settle(self, seconds: float = 1) -> None:
        """Waits until the server is idle for so long, after making columns and merging tables."""
        while True:
            before_ms = self.used_ms()
            time.sleep(seconds)
            if self.used_ms() - before_ms < IDLE_MS * seconds:
                return

    def ask(
        self, route: str, body: dict[str, Any], clock_ms: Callable[[], float] | None = None
    ) -> tuple[float, list[str]]:
        """Returns the milliseconds of a query, by default of processor time, and its rows."""
        clock_ms = clock_ms or self.used_ms
        connection = http.client.HTTPConnection(self.address)
        path, headers = f"/v1/collections/events/{route}", {"Content-Type": "application/json"}
        connection.connect()
        before_ms = clock_ms()
        connection.request("POST", path, json.dumps(body), headers)
        response = connection.getresponse()
        text, ms = response.read(), clock_ms() - before_ms
        connection.close()
        if response.status != 200:
            raise SystemExit(f"{self.command} answered {response.status}: {text!r}")
        answer = json.loads(text)
        rows = [it["document"] for it in answer["records"]] if route == "find" else answer["groups"]
        return ms, sorted(json.dumps(row, sort_keys=True) for row in rows)


@contextmanager
def serve(command: str, folder: Path) -> Iterator[Server]:
    """Runs a server, and lets it close its database at the end."""
    arguments = [command, "--db", str(folder), "serve", "--listen", "127.0.0.1:0"]
    environment = os.environ | {"BLOCKDB_LOG_FORMAT": "json"}
    process = subprocess.Popen(arguments, env=environment, stderr=subprocess.PIPE)
    assert process.stderr is not None
    try:
        lines = (json.loads(line) for line in process.stderr if line.startswith(b"{"))
        address = next(line["address"] for line in lines if "address" in line)
        # A full pipe would block the server.
        threading.Thread(target=process.stderr.read, daemon=True).start()
        yield Server(command, address, process.pid)
    finally:
        process.terminate()
        process.wait()


def compare(servers: list[Server], title: str, route: str, body: Any, rounds: int) -> float:
    """Prints one row of the table, and returns its ratio."""
    rows = [server.ask(route, body)[1] for server in servers]
    if rows[0] != rows[1]:
        raise SystemExit(f"{title}: the answers differ")
    turns = [[server.ask(route, body)[0] for server in servers] for _ in range(rounds)]
    first, second = (min(times) for times in zip(*turns, strict=True))
    print(f"| {title} | {first:.2f} | {second:.2f} | {second / first:.2f} |", flush=True)
    return second / first


def main() -> None:
    parser = argparse.ArgumentParser(description="Compares the queries of two builds.")
    parser.add_argument("commands", nargs=2, help="the earlier and the later `blockdb`")
    parser.add_argument("--records", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=30, help="answers to each query")
    options = parser.parse_args()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        with (folder / "events.jsonl").open("w") as file:
            file.writelines(json.dumps(event) + "\n" for event in events(options.records))
        servers = [
            stack.enter_context(serve(command, folder / str(number)))
            for number, command in enumerate(options.commands)
        ]
        for server in servers:
            server.run("create", "events")
            server.run("configure", "events", "columns=at,user,action,outcome,cents")
            server.run("import", "events", file.name)
        print("| milliseconds | earlier | later | ratio |\n|---|---:|---:|---:|")
        ratios: list[float] = []
        for fields, queries in STAGES:
            for server in servers:
                for field in fields:
                    server.run("index", "create", "events", field.strip("$").split("(")[0], field)
                server.settle()
            ratios += [compare(servers, *query, options.rounds) for query in queries]
    print(f"\nThe geometric mean of the ratios is {statistics.geometric_mean(ratios):.3f}.")


if __name__ == "__main__":
    main()
