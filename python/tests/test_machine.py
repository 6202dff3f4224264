"""Tests the use of system resources: bytes written, threads, file permissions, compaction."""

import os
import random
import stat
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import pytest
from conftest import command
from waiting import (
    TIMEOUT,
)

import blockdb

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="Linux counts and limits this")


def written_bytes() -> int:
    """The number of bytes that this process has written to disks."""
    counters = Path("/proc/self/io").read_text().split()
    return int(counters[counters.index("write_bytes:") + 1])


@on_linux
def test_a_small_durable_insert_writes_8_kib_at_most() -> None:
    # Temporary folders are often in memory, where Linux counts no written bytes.
    with tempfile.TemporaryDirectory(dir=command().parent) as folder:
        with blockdb.open(Path(folder) / "db") as db:
            events = db.create_collection("events", seal_interval_ms=600_000)
            before = written_bytes()
            for _ in range(200):
                events.insert({"note": "x" * 190})
            assert 0 < (written_bytes() - before) / 200 <= 8 << 10


@on_linux
def test_opening_fails_at_the_limit_of_threads() -> None:
    program = """
import os, resource, sys, threading, blockdb
resource.setrlimit(resource.RLIMIT_NPROC, (1, 1))
if os.getuid() == 0:
    os.setuid(65534)  # The limit does not hold for root.
try:
    blockdb.open(sys.argv[1])
except blockdb.Unavailable as error:
    print(error)
"""
    with tempfile.TemporaryDirectory() as folder:
        os.chmod(folder, 0o777)
        arguments = [sys.executable, "-c", program, f"{folder}/db"]
        done = subprocess.run(
            arguments, capture_output=True, text=True, timeout=TIMEOUT, check=True
        )
        assert "limit of threads" in done.stdout


def test_writers_are_slowed_while_compaction_is_late(folder: Path) -> None:
    chance, begun = random.Random(1), time.monotonic()
    with blockdb.open(folder / "db", durability="none") as db:
        events = db.create_collection("events", flush_bytes=4096)
        while not ((slowed := db.stats().slowdowns) and slowed.count):
            assert time.monotonic() - begun < TIMEOUT
            keys = (f"{chance.getrandbits(64):016x}" for _ in range(2000))
            events.insert_many(((key, {}) for key in keys), batch=100)


def test_files_follow_the_umask_and_signing_keys_are_private(folder: Path) -> None:
    before = os.umask(0o027)
    try:
        with blockdb.open(folder / "db") as db:
            db["default"].insert({})
    finally:
        os.umask(before)
    rights: dict[bool, set[int]] = {True: set(), False: set()}
    for path in (folder / "db").rglob("*"):
        if path.is_file():
            rights[path.suffix == ".key"].add(stat.S_IMODE(path.stat().st_mode))
    assert rights == {True: {0o600}, False: {0o640}}


@pytest.mark.skipif(os.getuid() != 0, reason="only root can become another user")
def test_a_member_of_the_group_can_read() -> None:
    program = """
import os, sys, blockdb
os.setgroups([])
os.setuid(65534)  # The process keeps its group, which is that of the files.
with blockdb.open(sys.argv[1], read_only=True) as db:
    print(db["events"]["e-1"]["user"])
"""
    before = os.umask(0o027)
    try:
        with tempfile.TemporaryDirectory() as folder:
            os.chmod(folder, 0o755)
            with blockdb.open(Path(folder) / "db") as db:
                db.create_collection("events").insert({"user": "ada"}, key="e-1")
            os.chmod(Path(folder) / "db", 0o750)
            arguments = [sys.executable, "-c", program, f"{folder}/db"]
            done = subprocess.run(arguments, capture_output=True, text=True, timeout=TIMEOUT)
            assert done.stdout == "ada\n", done.stderr
    finally:
        os.umask(before)


def test_verify_hashes_the_records_that_a_killed_writer_left(folder: Path) -> None:
    program = """
import os, signal, sys, blockdb
events = blockdb.open(sys.argv[1]).create_collection("events")
events.insert_many({"n": n} for n in range(1500))
os.kill(os.getpid(), signal.SIGKILL)
"""
    subprocess.run(
        [sys.executable, "-c", program, str(folder / "db")], timeout=TIMEOUT, check=False
    )
    with blockdb.open(folder / "db", read_only=True) as db:
        assert db["events"].count() == 1500
        verified = {each.name: each.records for each in db.verify().collections}
        assert verified["events"] == 1500


def test_a_bulk_insert_refuses_documents_without_the_key_field(db: blockdb.Database) -> None:
    orders = db.create_collection("orders", key_field="id")
    with pytest.raises(blockdb.InvalidArgument, match='lacks the key field "id".* item 1'):
        orders.insert_many([{"id": "A-1"}, {"cents": 5}])
    assert orders.insert_many([{"id": "A-2"}, ("A-3", {"cents": 5})]).inserted == 2
    assert [record.key for record in orders.scan()] == ["A-2", "A-3"]


def test_the_package_contains_the_command() -> None:
    script = Path(sys.executable).with_name("blockdb")
    for program in ([sys.executable, "-m", "blockdb"], [str(script)]):
        done = subprocess.run([*program, "serve", "--help"], capture_output=True, text=True)
        assert "--listen" in done.stdout, done.stderr


def test_a_read_only_handle_keeps_its_folder_after_chdir(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for place in ("here", "there"):
        with blockdb.open(folder / place / "data") as db:
            db.create_collection("events").insert({}, key=place)
    monkeypatch.chdir(folder / "here")
    with blockdb.open("data", read_only=True) as db:
        monkeypatch.chdir(folder / "there")
        assert [record.key for record in db["events"].scan()] == ["here"]
