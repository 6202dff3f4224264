"""`blockdb.logging` with servers that fail, and in processes that fork, end or are killed."""

import contextlib
import json
import logging
import re
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from conftest import CHECKOUT, Server, command
from waiting import (
    TIMEOUT,
    wait_until,
)

import blockdb
from blockdb.logging import Handler

unix = pytest.mark.skipif(sys.platform == "win32", reason="needs fork and signals")


def logger(*arguments: Any, **options: Any) -> tuple[logging.Logger, Handler]:
    log, handler = logging.Logger("shop"), Handler(*arguments, **options)
    log.addHandler(handler)
    return log, handler


def documents(db: blockdb.Database) -> list[dict[str, Any]]:
    return [record.document for record in db["logs"].scan()]


def run(folder: Path, *arguments: str) -> str:
    words = [str(command()), "--db", "data", *arguments]
    return subprocess.run(words, cwd=folder, check=True, capture_output=True, text=True).stdout


def messages_of(folder: Path, program: str, status: int = 0) -> list[str]:
    """Runs a program that logs into `data`, and returns the stored messages."""
    setup = "import logging, os, sys\nfrom blockdb.logging import Handler\n"
    setup += "logging.basicConfig(level='INFO', handlers=[handler := Handler('data')])\n"
    (folder / "program.py").write_text(program.replace("SETUP\n", setup))
    ended = subprocess.run(
        [sys.executable, "program.py"], cwd=folder, capture_output=True, timeout=TIMEOUT
    )
    # The path of the program can contain any word.
    errors = ended.stderr.replace(bytes(folder), b"")
    assert ended.returncode == status and b"blockdb" not in errors, ended.stderr
    with blockdb.open(folder / "data") as db:
        return [line["message"] for line in documents(db)]


class Relay:
    """Passes connections on to a server. It can refuse them, or lose one answer."""

    def __init__(self, server: Server) -> None:
        self.is_away = False
        self.loses_answer: Callable[[], bool] | None = None
        self.port = int(server.url.rpartition(":")[2])
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"{server.url.rpartition(':')[0]}:{self.listener.getsockname()[1]}"
        self.sockets: list[socket.socket] = []
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = self.listener.accept()
                if self.is_away:
                    client.close()
                    continue
                server = socket.create_connection(("127.0.0.1", self.port))
                self.sockets += [client, server]
                for ends in ((client, server, False), (server, client, True)):
                    threading.Thread(target=self.copy, args=ends, daemon=True).start()

    def copy(self, source: socket.socket, sink: socket.socket, is_answer: bool) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                if is_answer and self.loses_answer and self.loses_answer():
                    self.loses_answer = None
                    self.cut()
                sink.sendall(data)

    def cut(self) -> None:
        sockets, self.sockets = self.sockets, []
        for each in sockets:
            with contextlib.suppress(OSError), each:
                each.shutdown(socket.SHUT_RDWR)


@contextlib.contextmanager
def relay_to(server: Server) -> Iterator[Relay]:
    relay = Relay(server)
    try:
        yield relay
    finally:
        relay.sockets.append(relay.listener)
        relay.cut()


def test_the_examples_of_the_guide_run_as_printed(folder: Path) -> None:
    text = (CHECKOUT / "docs/guides/logging.md").read_text(encoding="utf-8")
    for program in re.findall(r"^```python\n(.*?)^```", text, re.M | re.S):
        messages = messages_of(folder, program)
    assert messages == ["order o-1 is paid"] * 2
    commands = re.findall(r"^\$ blockdb --db ./data (.*)", text, re.M)
    found, days, notices = (run(folder, *it.replace("'", "").split()) for it in commands)
    assert found.count("is paid") == 2 and "INFO" in days and "is paid" not in notices


def test_a_line_is_written_without_a_further_call(db: blockdb.Database) -> None:
    db.create_collection("logs")
    log, _ = logger(db, wait=False)
    log.info("line")
    wait_until("the line is stored", db["logs"].count)


def test_a_new_collection_has_the_time_of_the_call_as_event_time(db: blockdb.Database) -> None:
    log, handler = logger(db, wait=False)
    log.info("line")
    assert handler.drain(TIMEOUT)
    assert db["logs"].count({"time": {"$gte": "2020-01-01"}}) == 1


def test_threads_lose_nothing_in_a_small_buffer(db: blockdb.Database) -> None:
    log, handler = logger(db, buffer_mb=0.01, wait=False)

    def write(name: int) -> None:
        for number in range(200):
            log.info("line", extra={"by": name, "n": number})

    threads = [threading.Thread(target=write, args=(name,)) for name in range(4)]
    for act in (threading.Thread.start, threading.Thread.join):
        for thread in threads:
            act(thread)
    assert handler.drain(TIMEOUT)
    for name in range(4):
        assert [it["n"] for it in documents(db) if it["by"] == name] == list(range(200))


def test_lines_wait_for_a_server_and_dropped_ones_are_reported(
    server: Server, capfd: pytest.CaptureFixture[str]
) -> None:
    with relay_to(server) as relay, blockdb.connect(server.url) as db:
        relay.is_away = True
        log, handler = logger(relay.url, buffer_mb=0.02)
        for number in range(500):
            log.info("line", extra={"n": number})
        assert not handler.drain(0.1)
        relay.is_away = False
        assert handler.drain(TIMEOUT)
        log.info("line", extra={"n": 500})
        handler.close()
        lines = documents(db)
    [dropped] = [it["dropped"] for it in lines if "dropped" in it]
    assert 400 < dropped["lines"] < 490 and dropped["since"] < dropped["until"]
    assert [it["n"] for it in lines if "n" in it] == [*range(500 - dropped["lines"]), 500]
    assert capfd.readouterr().err.count("the buffer is full") == 1


def test_a_refused_token_is_reported_and_a_lost_answer_doubles_nothing(
    folder: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    for order in ("certs certs", "create logs", "role set appender write@logs"):
        run(folder, *order.split())
    token, ca = folder / "app.token", folder / "certs/ca.crt"
    appender = run(folder, "token", "create", "app", "--role", "appender")
    reader = run(folder, "token", "create", "reader", "--role", "reader")
    token.write_text(reader)
    server = Server(folder, certs=folder / "certs")
    try:
        with relay_to(server) as relay, blockdb.connect(server.url, token=reader, ca=ca) as db:
            log, handler = logger(relay.url, token=token, ca=ca, wait=False)
            log.info("first")
            wait_until(
                "the refusal is printed", lambda: "permission_denied" in capfd.readouterr().err
            )
            token.write_text(appender)
            assert handler.drain(TIMEOUT)

            relay.loses_answer = lambda: db["logs"].count() == 2
            log.info("second")
            assert handler.drain(TIMEOUT) and relay.loses_answer is None
            log.info("third")
            assert handler.drain(TIMEOUT)
            handler.close()
            assert [it["message"] for it in documents(db)] == ["first", "second", "third"]
    finally:
        server.stop()


def test_refused_lines_are_kept_as_text_and_do_not_affect_others(db: blockdb.Database) -> None:
    logs = db.create_collection("logs", schema={"properties": {"n": {"type": "integer"}}})
    logs.create_index("by_n", "n", unique=True, sparse=True)
    log, handler = logger(db, wait=False)
    for number in range(150):
        for value in (number, f"text {number}", number):
            log.info("line", extra={"n": value})
    assert handler.drain(TIMEOUT)
    assert [it["n"] for it in documents(db) if "n" in it] == list(range(150))
    refused = [it["refused"]["line"] for it in documents(db) if "refused" in it]
    assert len(refused) == 300 and '"n":"text 149"' in refused[-2]


def test_a_repeated_write_keeps_a_line_that_a_unique_index_refuses_also_without_read(
    folder: Path,
) -> None:
    for order in ("certs certs", "create logs", "role set appender write@logs"):
        run(folder, *order.split())
    with blockdb.open(folder / "data") as db:
        db["logs"].create_index("by_n", "n", unique=True, sparse=True)
        db["logs"].insert({"n": 1}, key="first")
    token = run(folder, "token", "create", "app", "--role", "appender").strip()
    server = Server(folder, certs=folder / "certs")
    try:
        # The first attempt fails, so the write is a repeated one.
        (folder / "app.token").write_text(token[::-1])
        log, handler = logger(server.url, token=folder / "app.token", ca=folder / "certs/ca.crt")
        log.info("second", extra={"n": 1})
        (folder / "app.token").write_text(token)
        assert handler.drain(TIMEOUT)
        handler.close()
    finally:
        server.stop()
    with blockdb.open(folder / "data") as db:
        assert sum("refused" in it for it in documents(db)) == 1


def test_a_line_whose_notice_is_refused_too_is_printed(
    db: blockdb.Database, capfd: pytest.CaptureFixture[str]
) -> None:
    db.create_collection("logs", schema={"required": ["user"]})
    log, handler = logger(db, wait=True)
    log.info("anonymous")
    assert not handler.drain(TIMEOUT)
    log.info("named", extra={"user": "ada"})
    assert handler.drain(TIMEOUT)
    assert [it["message"] for it in documents(db)] == ["named"]
    assert re.search('this line is not stored .*"anonymous"', capfd.readouterr().err)


@pytest.mark.parametrize("end", ["", "logging.root.removeHandler(handler); del handler"])
def test_unsent_lines_are_printed_once_when_the_program_ends(end: str) -> None:
    with socket.socket() as unused:
        # The port is reserved, and refuses connections.
        unused.bind(("127.0.0.1", 0))
        program = f"""
import atexit, logging
atexit.register(logging.info, "last")
from blockdb.logging import Handler
handler = Handler("http://127.0.0.1:{unused.getsockname()[1]}")
logging.basicConfig(level="INFO", handlers=[handler])
logging.info("first")
logging.info("second")
{end}
"""
        ended = subprocess.run(
            [sys.executable, "-c", program], capture_output=True, text=True, timeout=TIMEOUT
        )
    lines = [json.loads(line) for line in ended.stderr.splitlines() if line.startswith("{")]
    expected = ["first", "second"] if end else ["first", "second", "last"]
    assert [line["message"] for line in lines] == expected, ended.stderr


def test_an_address_without_a_scheme_does_not_become_a_folder() -> None:
    with pytest.raises(blockdb.InvalidArgument, match="write http://localhost:7420"):
        Handler("localhost:7420")


@pytest.mark.parametrize("wrong", [{"db": ""}, {"db": None}, {"buffer_mb": 0}, {"wait": "no"}])
def test_a_wrong_option_is_refused_at_once(folder: Path, wrong: dict[str, Any]) -> None:
    options: dict[str, Any] = {"db": folder, **wrong}
    with pytest.raises(blockdb.InvalidArgument, match=f"{next(iter(wrong))} must be"):
        Handler(**options)


def test_lines_are_stored_until_the_end_of_the_process(folder: Path) -> None:
    program = """
import asyncio, atexit, threading
atexit.register(lambda: logging.info("last"))
SETUP
import logging.config
logging.info("first")
logging.config.dictConfig({"version": 1, "disable_existing_loggers": False})
async def task():
    logging.info("task")
asyncio.run(task())
atexit.register(logging.info, "atexit")
threading.Thread(target=lambda: (threading.main_thread().join(), logging.info("thread"))).start()
raise RuntimeError
"""
    assert messages_of(folder, program, 1) == ["first", "task", "thread", "atexit", "last"]


@unix
def test_a_call_that_waits_survives_a_kill_also_in_a_signal_handler(folder: Path) -> None:
    program = """
import logging, os, signal
from blockdb.logging import Handler
logging.basicConfig(level="INFO", handlers=[Handler("data", wait=True)])
def interrupted(*_):
    logging.info("signal")
    os.kill(os.getpid(), signal.SIGKILL)
signal.signal(signal.SIGALRM, interrupted)
logging.info("first")
signal.setitimer(signal.ITIMER_REAL, 0.05)
while True:
    logging.info("loop")
"""
    messages = messages_of(folder, program, -9)
    assert (messages[0], messages[-1]) == ("first", "signal")


@unix
def test_forked_children_store_their_own_lines_once(folder: Path) -> None:
    program = """SETUP
for child in range(3):
    logging.info(f"before {child}")
    if os.fork() == 0:
        logging.info(f"child {child}")
        sys.exit()
logging.info("after")
assert [os.wait()[1] for _ in range(3)] == [0, 0, 0]
"""
    expected = ["after", *(f"{step} {n}" for step in ("before", "child") for n in range(3))]
    assert sorted(messages_of(folder, program)) == expected


@unix
@pytest.mark.parametrize("fork", ["os.fork", "ctypes.PyDLL(None).fork"])
def test_a_job_in_a_fork_keeps_its_record_and_line_without_any_hook(
    folder: Path, fork: str
) -> None:
    """RQ ends each job by `os._exit`, and uWSGI forks in C."""
    program = f"""SETUP
import blockdb, ctypes, signal
db = blockdb.open("data", shared=True)
jobs = db.create_collection("jobs")
logging.info("start")
for job in range(3):
    if {fork}() == 0:
        signal.alarm({TIMEOUT})
        logging.info(jobs.insert({{}}, key=str(job)).key)
        os._exit(0)
    assert os.wait()[1] == 0
"""
    assert messages_of(folder, program) == ["start", "0", "1", "2"]


def test_closing_a_database_stores_the_lines_of_its_handler_first(folder: Path) -> None:
    with blockdb.open(folder / "data") as db:
        log, _ = logger(db, wait=False)
        for number in range(20):
            log.info("line %s", number)
    with blockdb.open(folder / "data") as db:
        assert db["logs"].count() == 20


def test_a_handler_takes_the_options_with_which_the_program_opens_its_folder(folder: Path) -> None:
    program = """SETUP
import blockdb
logging.info("before")
for memory_mb in (512, 128):
    with blockdb.open("data", memory_mb=memory_mb):
        logging.info(str(memory_mb))
        logging.root.handlers[0].close()
        logging.root.handlers[0] = Handler("data")
        logging.info("new")
logging.info("after")
"""
    assert messages_of(folder, program) == ["before", "512", "new", "128", "new", "after"]


@unix
@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_workers_of_multiprocessing_keep_their_last_lines(folder: Path, method: str) -> None:
    program = f"""SETUP
import multiprocessing
def work(n):
    logging.info(str(n))
if __name__ == "__main__":
    context = multiprocessing.get_context("{method}")
    with context.Pool(2) as pool:
        pool.map(work, range(20))
    process = context.Process(target=work, args=(20,))
    process.start()
    process.join()
"""
    assert sorted(map(int, messages_of(folder, program))) == list(range(21))
