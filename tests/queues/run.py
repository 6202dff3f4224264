"""Two task queues make transfers while their server is killed. See README.md."""

import argparse
import contextlib
import http.client
import json
import os
import random
import signal
import socket
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import redis
from celery import Celery

HERE = Path(__file__).parent
QUEUES = ["celery", "bullmq"]
ACCOUNTS = [f"account-{number}" for number in range(200)]
INITIAL_CENTS = 1_000_000
OUTAGES = 3
# Only ends a run that hangs.
WAIT_SECONDS_MAX = 900

Transfer = dict[str, Any]


def wait_until(condition: str, is_true: Callable[[], bool]) -> None:
    end = time.monotonic() + WAIT_SECONDS_MAX
    while not is_true():
        if time.monotonic() > end:
            sys.exit(f"gave up waiting until {condition}")
        time.sleep(0.02)


@contextlib.contextmanager
def running(command: list[str], log: Path) -> Iterator[Callable[[], bool]]:
    """Runs a program, and then ends it and its children with SIGKILL. Yields a test of its life."""
    with log.open("ab") as output:
        process = subprocess.Popen(
            command, cwd=HERE, stdout=output, stderr=output, start_new_session=True
        )

    def check_is_running() -> bool:
        if process.poll() is not None:
            sys.exit(f"{command[0]} has ended; see {log}")
        return True

    try:
        yield check_is_running
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@contextlib.contextmanager
def serving(command: list[str], port: int, log: Path) -> Iterator[None]:
    """Like `running`, for a program that listens on `port`, which must be free."""
    socket.create_server(("127.0.0.1", port)).close()

    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with running(command, log) as is_running:
        wait_until(f"{command[0]} listens", lambda: is_running() and is_listening())
        yield


def request(port: int, method: str, path: str, body: object = None) -> bytes:
    """Uses the HTTP interface, so that the check shares no code with the workers' packages."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
        text = None if body is None else json.dumps(body)
        connection.request(method, f"/v1/{path}", text, {"Content-Type": "application/json"})
        response = connection.getresponse()
        content = response.read()
    if response.status >= 300:
        sys.exit(f"{method} {path} has failed: {content!r}")
    return content


def create_accounts(port: int) -> None:
    request(port, "POST", "collections", {"name": "transfers"})
    request(port, "POST", "collections", {"name": "accounts", "revisions": True})
    for key in ACCOUNTS:
        request(port, "PUT", f"collections/accounts/records/{key}", {"cents": INITIAL_CENTS})


def random_transfers(queue: str, count: int) -> list[Transfer]:
    rng = random.Random(queue)
    pairs = [rng.sample(ACCOUNTS, 2) for _ in range(count)]
    return [
        {"id": f"{queue}-{number}", "payer": payer, "payee": payee, "cents": rng.randint(1, 999)}
        for number, (payer, payee) in enumerate(pairs)
    ]


def find_faults(port: int, transfers: list[Transfer]) -> list[str]:
    """Compares all stored revisions with the transfers that were ordered."""

    def log_of(name: str) -> list[dict[str, Any]]:
        lines = request(port, "GET", f"collections/{name}/changes.ndjson").splitlines()
        return [json.loads(line) for line in lines]

    stored = Counter(record["document"]["id"] for record in log_of("transfers"))
    revisions = log_of("accounts")
    balances = {record["key"]: record["document"]["cents"] for record in revisions}
    print(f"stored: {stored.total()} transfers with {len(stored)} ids")
    print(f"sum of the balances: {sum(balances.values())} of {len(ACCOUNTS) * INITIAL_CENTS}")

    faults = []
    expected = dict.fromkeys(ACCOUNTS, INITIAL_CENTS)
    for transfer in transfers:
        expected[transfer["payer"]] -= transfer["cents"]
        expected[transfer["payee"]] += transfer["cents"]
        if stored[transfer["id"]] != 1:
            faults.append(f"{transfer['id']} is stored {stored[transfer['id']]} times")
    for key, cents in expected.items():
        if balances[key] != cents:
            faults.append(f"{key} has {balances[key]} cents instead of {cents}")
    if len(revisions) != len(ACCOUNTS) + 2 * len(transfers):
        faults.append(f"the accounts have {len(revisions)} revisions")
    return faults


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("blockdb", type=Path, help="the path of the command blockdb")
    parser.add_argument("folder", type=Path, help="a new folder for the database and the logs")
    parser.add_argument("--transfers", type=int, default=2000, help="for each queue")
    parser.add_argument("--away-seconds", type=float, default=60)
    parser.add_argument("--port", type=int, default=20420, help="Redis uses the next one")
    return parser.parse_args()


def main() -> None:
    arguments = parse_arguments()
    folder, port = arguments.folder.resolve(), arguments.port
    folder.mkdir(parents=True)
    redis_url = f"redis://127.0.0.1:{port + 1}"
    os.environ.update(DATABASE_URL=f"http://127.0.0.1:{port}", REDIS_URL=redis_url)
    transfers = {queue: random_transfers(queue, arguments.transfers) for queue in QUEUES}
    (folder / "jobs.json").write_text(json.dumps(transfers["bullmq"]))

    serve = [str(arguments.blockdb.resolve()), "--db", str(folder / "db"), "serve"]
    serve += ["--listen", f"127.0.0.1:{port}"]
    serve_redis = ["redis-server", "--bind", "127.0.0.1", "--port", str(port + 1), "--save", ""]
    celery = [sys.executable, "-m", "celery", "--app", "celery_worker", "worker", "-c", "8"]
    bullmq = ["node", "bullmq_worker.mjs", str(folder / "jobs.json")]
    with contextlib.ExitStack() as programs, contextlib.ExitStack() as server:
        programs.enter_context(serving(serve_redis, port + 1, folder / "redis.log"))
        server.enter_context(serving(serve, port, folder / "server.log"))
        create_accounts(port)
        counters = redis.Redis.from_url(redis_url, decode_responses=True)
        producer = Celery(broker=redis_url)
        for transfer in transfers["celery"]:
            producer.send_task("transfer", [transfer])

        # Celery starts slowly. BullMQ waits for it, so that each outage hits both.
        workers = [programs.enter_context(running(celery, folder / "celery.log"))]

        def wait_for_transfers(count: int) -> None:
            wait_until(
                f"{count} transfers are done",
                lambda: all(it() for it in workers) and counters.scard("done") >= count,
            )

        wait_for_transfers(1)
        workers.append(programs.enter_context(running(bullmq, folder / "bullmq.log")))
        total = len(QUEUES) * arguments.transfers
        for outage in range(1, OUTAGES + 1):
            # The faster queue must still have work at the last outage.
            wait_for_transfers(outage * total // (2 * OUTAGES))
            server.close()
            done = Counter(name.partition("-")[0] for name in counters.smembers("done"))
            print(f"outage {outage} begins; done: {dict(done)}", flush=True)
            time.sleep(arguments.away_seconds)
            server.enter_context(serving(serve, port, folder / "server.log"))
        wait_for_transfers(total)

        for queue in QUEUES:
            counts = counters.hgetall(f"counts:{queue}")
            print(
                f"{queue}: {counts.get('not_stored', 0)} errors with nothing stored, "
                f"{counts.get('unknown', 0)} with an unknown outcome, "
                f"{counts.get('already_committed', 0)} repeats got already_committed"
            )
        faults = find_faults(port, [it for queue in QUEUES for it in transfers[queue]])
    if faults:
        sys.exit("\n".join(faults))
    print("each transfer is stored once, and each balance is right")


if __name__ == "__main__":
    main()
