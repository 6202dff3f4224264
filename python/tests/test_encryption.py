"""Databases with a master key."""

import base64
import os
from pathlib import Path

import pytest
from waiting import (
    wait_until,
)

import blockdb

MARKED = "7qXw-Zk3vBn9-hT5mRc1"


def new_key() -> str:
    return base64.b64encode(os.urandom(32)).decode()


def is_readable(path: Path) -> bool:
    return any(MARKED.encode() in each.read_bytes() for each in path.rglob("*") if each.is_file())


def test_a_database_is_encrypted_and_gets_another_master_key(folder: Path) -> None:
    path, keys, (first, second) = folder / "db", folder / "master.key", (new_key(), new_key())
    with blockdb.open(path) as db:
        db.create_collection("notes", compression="none").insert({"text": MARKED}, key="n-1")
    assert is_readable(path)

    keys.write_text(f"{first}\n")
    with blockdb.open(path, master_key=str(keys)) as db:
        db.encrypt()
        wait_until("all files are encrypted", lambda: db.encryption().files_left == 0)
        before = db.encryption().master_key
        keys.write_text(f"{first}\n{second}\n")
        assert db.rotate_master_key().master_key not in (None, before)
    assert not is_readable(path)

    for key, advice in [(None, "BLOCKDB_MASTER_KEY"), (first, "replaced"), (new_key(), "wrong")]:
        with pytest.raises(blockdb.InvalidArgument, match=advice):
            blockdb.open(path, master_key=key)
    with blockdb.open(path, master_key=second) as db:
        assert db["notes"]["n-1"]["text"] == MARKED
