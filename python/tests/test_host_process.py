"""The package is a guest in its process: it must not crash or change it, or block its end.

Each test runs a program in a new process, because the first import and the exit are its subjects.
`test_forks.py` tests handles that a child process inherits.
"""

import os
import subprocess
import sys
import textwrap
from importlib.util import find_spec
from pathlib import Path

import pytest
from waiting import TIMEOUT

import blockdb

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="the test reads /proc")

PRELUDE = """
import os, sys, threading
from waiting import NEVER_MS, wait_until

path = sys.argv[1]

def in_thread(act):
    '''Runs `act` in a thread, and waits until the system can give its id to the next one.'''
    thread = threading.Thread(target=act)
    thread.start()
    thread.join()
    wait_until("the thread ends", lambda: not os.path.exists(f"/proc/self/task/{thread.native_id}"))
"""


def run(program: str, path: Path, status: int = 0) -> list[str]:
    """Runs `program`, which must end with `status` and report no error. Returns its words."""
    source = PRELUDE + textwrap.dedent(program)
    ran = subprocess.run(
        [sys.executable, "-W", "ignore::DeprecationWarning", "-c", source, str(path)],
        cwd=Path(__file__).parent,
        capture_output=True,
        text=True,
        timeout=TIMEOUT,
    )
    assert (ran.returncode, ran.stderr) == (status, ""), ran.stdout
    return ran.stdout.split()


@on_linux
def test_the_thread_of_the_first_import_can_end(folder: Path) -> None:
    program = """
        def request():
            import blockdb
            with blockdb.open(path, durability="none") as db:
                db["default"].insert({})
                print(db["default"].count(), flush=True)

        assert "blockdb" not in sys.modules
        for _ in range(5):
            in_thread(request)
        request()
    """
    assert run(program, folder / "db") == ["1", "2", "3", "4", "5", "6"]


@on_linux
def test_objects_outlive_the_threads_that_made_them(folder: Path) -> None:
    program = """
        kept = {}

        def begin():
            import blockdb
            db = kept["db"] = blockdb.open(path, durability="none")
            kept["feed"] = db.create_collection("default").watch()
            kept["tx"] = db.begin(timeout_ms=NEVER_MS)
            kept["tx"]["default"].insert({}, key="committed")
            kept["abandoned"] = db.begin(timeout_ms=NEVER_MS)
            kept["abandoned"]["default"].insert({}, key="abandoned")

        def reopen():
            import blockdb
            # Other options are refused while the folder is open.
            with blockdb.open(path) as db:
                print(db["default"].count())

        in_thread(begin)
        in_thread(lambda: kept["tx"].commit())
        in_thread(lambda: print(kept["feed"].next().key))
        in_thread(kept.clear)
        in_thread(reopen)
    """
    assert run(program, folder / "db") == ["committed", "1"]


@on_linux
def test_the_end_of_a_thread_rolls_back_its_thread_local_transaction(folder: Path) -> None:
    program = """
        import blockdb
        db = blockdb.open(path, durability="none")
        local = threading.local()

        def request():
            local.tx = db.begin(timeout_ms=NEVER_MS)
            local.tx["default"].insert({}, key="a")

        for _ in range(3):
            in_thread(request)
        print(db["default"].insert({}, key="a").revision)
    """
    assert run(program, folder / "db") == ["1"]


@on_linux
def test_ctrl_c_ends_a_wait_after_an_import_in_another_thread(folder: Path) -> None:
    program = """
        import signal
        signal.signal(signal.SIGINT, signal.default_int_handler)
        in_thread(lambda: __import__("blockdb"))
        import blockdb
        db = blockdb.open(path, durability="none")
        holder = db.begin(timeout_ms=NEVER_MS)
        holder["default"].insert({}, key="a")

        def interrupt():
            wait_until("the insert waits", lambda: db.stats().waiting_for_locks == 1)
            os.kill(os.getpid(), signal.SIGINT)

        threading.Thread(target=interrupt).start()
        waiter = db.begin(timeout_ms=NEVER_MS, lock_timeout_ms=NEVER_MS)
        try:
            waiter["default"].insert({}, key="a")
        except KeyboardInterrupt:
            print("interrupted")
    """
    assert run(program, folder / "db") == ["interrupted"]


@on_linux
def test_the_settings_of_the_process_stay_and_programs_inherit_no_descriptors(folder: Path) -> None:
    program = """
        import signal, subprocess
        from pathlib import Path
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)

        def settings():
            names = ("Umask", "SigBlk", "SigIgn", "SigCgt", "THP_enabled")
            status = Path("/proc/self/status").read_text().splitlines()
            # A shell shows the environment, folder, limits and descriptors that it inherits.
            shell = "env; pwd; cat /proc/self/limits; ls /proc/self/fd"
            inherited = subprocess.check_output(shell, shell=True, close_fds=False)
            return [line for line in status if line.startswith(names)], inherited

        # The C library installs a handler when the first thread starts.
        in_thread(lambda: None)
        before = settings()
        import blockdb
        with blockdb.open(path, shared=True) as db:
            db["default"].insert({})
            after = settings()
        assert after == before, (before, after)
    """
    run(program, folder / "db")


@on_linux
def test_the_package_asks_for_no_huge_pages_and_little_address_space(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The allocator of Python asks for huge pages itself.
    monkeypatch.setenv("PYTHONMALLOC", "malloc")
    program = """
        import re
        from pathlib import Path

        def mib_of(pattern, file):
            sizes = re.findall(pattern, Path("/proc/self", file).read_text(), re.MULTILINE)
            return sum(map(int, sizes)) >> 10

        def huge_mib():
            return mib_of(r"^Size: +(\\d+).*\\n(?:(?!VmFlags).*\\n)*VmFlags:.* hg", "smaps")

        def address_space_mib():
            return mib_of(r"^VmSize:\\s+(\\d+)", "status")

        huge_before, address_space_before = huge_mib(), address_space_mib()
        import blockdb
        library_mib = os.path.getsize(blockdb._native.__file__) >> 20
        print(address_space_mib() - address_space_before - library_mib)
        with blockdb.open(path, durability="none") as db:
            # These need further arenas of the allocator.
            db["default"].insert_many({"text": "x" * 1_000_000} for _ in range(100))
            print(huge_mib() - huge_before)
    """
    address_space_mib, huge_mib = map(int, run(program, folder / "db"))
    assert address_space_mib < 256
    # The allocator maps one table of this size before it can be configured.
    assert huge_mib <= 2


def test_a_second_import_gives_the_same_classes(folder: Path) -> None:
    program = """
        import importlib
        import blockdb.aio

        def refuse_duplicate(package):
            with package.open(":memory:") as db:
                db["default"].insert({}, key="a")
                try:
                    db["default"].insert({}, key="a")
                except package.DuplicateKey:
                    print("caught")

        classes = (blockdb.Database, blockdb.aio.Database)
        refuse_duplicate(blockdb)
        refuse_duplicate(importlib.reload(blockdb))
        for name in [name for name in sys.modules if name.split(".")[0] == "blockdb"]:
            del sys.modules[name]
        import blockdb.aio
        refuse_duplicate(blockdb)
        assert (blockdb.Database, blockdb.aio.Database) == classes
    """
    assert run(program, folder) == ["caught"] * 3


@pytest.mark.skipif(not find_spec("_testcapi"), reason="this Python cannot start an interpreter")
def test_a_second_interpreter_is_refused(folder: Path) -> None:
    program = """
        import _testcapi
        import blockdb
        _testcapi.run_in_subinterp("try: import blockdb\\nexcept ImportError: print('refused')")
        with blockdb.open(":memory:") as db:
            print(db["default"].insert({}).revision)
    """
    assert run(program, folder) == ["refused", "1"]


def test_a_program_ends_in_the_middle_of_calls(folder: Path) -> None:
    program = """
        import asyncio, dataclasses
        import blockdb.aio
        db = blockdb.open(path)
        events = db.create_collection("default")
        is_reading = threading.Event()
        holder = db.begin(timeout_ms=NEVER_MS)
        holder["default"].insert({}, key="held")
        waiter = db.begin(timeout_ms=NEVER_MS, lock_timeout_ms=NEVER_MS)

        def write():
            while True:
                events.insert({})

        @dataclasses.dataclass
        class Checked:
            def __post_init__(self):
                os.stat(path)

        def write_models():
            while True:
                db.collection("default", Checked).insert(Checked()).document

        def read_source():
            while True:
                # Python ends a daemon thread when it returns from such a call.
                os.stat(path)
                is_reading.set()
                yield {}

        async def write_awaited():
            awaited = await blockdb.aio.open(path)
            while True:
                await awaited["default"].insert({})

        for act in (
            write,
            write_models,
            lambda: events.insert_many(read_source()),
            lambda: asyncio.run(write_awaited()),
            lambda: list(events.watch()),
            lambda: waiter["default"].insert({}, key="held"),
        ):
            threading.Thread(target=act, daemon=True).start()
        wait_until("a call waits", lambda: db.stats().waiting_for_locks == 1)
        wait_until("records are written", lambda: events.count() >= 10)
        is_reading.wait()
        print(events.count())
        sys.exit(7)
    """
    [count] = run(program, folder / "db", status=7)
    with blockdb.open(folder / "db") as db:
        assert db["default"].count() >= int(count)
        assert db["default"].get("held") is None


@pytest.mark.skipif(not hasattr(os, "fork"), reason="there is no fork here")
def test_children_log_although_the_handlers_of_their_parent_have_waiting_threads(
    folder: Path,
) -> None:
    program = """
        import logging, signal
        import blockdb.logging
        from waiting import TIMEOUT

        def log_into_new_database():
            db = blockdb.open(":memory:")
            db.create_collection("logs")
            handlers = [blockdb.logging.Handler(db) for _ in range(8)]
            for handler in handlers * 3:
                handler.emit(logging.makeLogRecord({"msg": "line"}))
                wait_until("the line is stored", handler.drain)
            print(db["logs"].count(), flush=True)
            return handlers

        handlers = log_into_new_database()
        for _ in range(3):
            child = os.fork()
            if child == 0:
                signal.alarm(TIMEOUT)
                log_into_new_database()
                os._exit(0)
            assert os.waitpid(child, 0) == (child, 0)
    """
    assert run(program, folder) == ["24"] * 4


@pytest.mark.skipif(not hasattr(os, "fork"), reason="there is no fork here")
def test_children_open_folders_although_threads_of_their_parent_were_opening_one(
    folder: Path,
) -> None:
    program = """
        import signal
        import blockdb
        from waiting import TIMEOUT

        def open_again():
            while not is_done.is_set():
                blockdb.open(f"{path}/parent", durability="none").close()

        db = blockdb.open(f"{path}/parent", durability="none")
        is_done = threading.Event()
        threads = [threading.Thread(target=open_again, daemon=True) for _ in range(3)]
        for thread in threads:
            thread.start()
        for _ in range(40):
            child = os.fork()
            if child == 0:
                signal.alarm(TIMEOUT)
                blockdb.open(f"{path}/child", durability="none").close()
                os._exit(0)
            assert os.waitpid(child, 0) == (child, 0)
        is_done.set()
        for thread in threads:
            thread.join()
    """
    run(program, folder)


@pytest.mark.skipif(not hasattr(os, "fork"), reason="there is no fork here")
def test_children_work_although_threads_of_their_parent_were_waiting_for_each_other(
    folder: Path,
) -> None:
    program = """
        import signal
        import blockdb
        from waiting import TIMEOUT

        def start_competing_threads(db, should_repeat):
            events = db.create_collection("events")
            events.insert_many({"n": n} for n in range(3000))

            def work():
                while True:
                    events.insert({})
                    events.seal()
                    assert events.verify().is_clean
                    if not should_repeat():
                        return

            threads = [threading.Thread(target=work) for _ in range(6)]
            for thread in threads:
                thread.start()
            return threads

        is_done = threading.Event()
        threads = start_competing_threads(blockdb.open(":memory:"), lambda: not is_done.is_set())
        try:
            for _ in range(10):
                child = os.fork()
                if child == 0:
                    signal.alarm(TIMEOUT)
                    for thread in start_competing_threads(blockdb.open(":memory:"), lambda: False):
                        thread.join()
                    os._exit(0)
                assert os.waitpid(child, 0) == (child, 0)
        finally:
            is_done.set()
        for thread in threads:
            thread.join()
    """
    run(program, folder)
