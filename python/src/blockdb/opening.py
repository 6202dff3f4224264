"""Opens, connects to, restores and repairs databases."""

import json
import os
import warnings
from collections.abc import Mapping
from datetime import datetime

from blockdb import _folders, _native
from blockdb.database import Database
lazy from blockdb import results


class RecoveryWarning(UserWarning):
    """Opening a database removed a damaged write, or the system clock may be wrong."""

    __module__ = "blockdb"


def opened(
    native: _native.Database, path: str | os.PathLike[str], folder: _folders.Folder | None
) -> Database:
    """Returns a database that was opened, and warns about problems that opening has found."""
    database = Database(native, os.fspath(path))
    if folder is not None:
        _folders.opened[database] = folder
    # The classes of the reports take long to import, so this reads the text itself.
    for warning in json.loads(native.recovery() or "{}").get("warnings", ()):
        warnings.warn(warning, RecoveryWarning, stacklevel=3)
    return database


def open(
    path: str | os.PathLike[str],
    *,
    create: bool = True,
    read_only: bool = False,
    durability: str = "sync",
    memory_mb: int = 256,
    verifier_key: str | None = None,
    state: str | os.PathLike[str] | None = None,
    wait_ms: int = 0,
    master_key: str | None = None,
    shared: bool = False,
    backup: str | os.PathLike[str] | None = None,
    backup_take_over: str | None = None,
) -> Database:
    """Opens the database in a folder. With `create`, a missing database is created.

    The path `:memory:` opens a new database in memory, for tests. It ends with its last handle.

    With `read_only`, no file is changed, and another process may write at the same time; each read
    has its writes. `durability` defines when an acknowledged write is on disk: `sync` (before
    the acknowledgement), `interval:<ms>` or `none`. `verifier_key` contains the trusted keys for
    verified reads, as a line or a file. `state` is a file that stores the last checkpoint of each
    log. The defaults are `BLOCKDB_VERIFIER_KEY` and `BLOCKDB_STATE`. `wait_ms` is how long to wait
    while another process has the database open for writing. `master_key` opens an encrypted
    database, and encrypts a new one: the key, or a file that contains it (default:
    `BLOCKDB_MASTER_KEY`, or the program in `BLOCKDB_MASTER_KEY_COMMAND`).

    With `shared` in all processes, several of them can use the folder at the same time, such as the
    workers of a web server. The first one serves the others, and another one takes over when it
    ends. Its handles also work in a forked process.

    `backup` is a folder or `"s3://bucket/prefix"` that gets each write within seconds. Opening
    fails if another database or copy uses it. The error then names the value of `backup_take_over`
    with which a restored database continues it. `close` fails if the backup lacks writes.

    A `RecoveryWarning` reports that a damaged write was removed, or that the system clock may be
    wrong. `Database.recovery` has the details.

    >>> with blockdb.open("./data") as db:
    ...     db["default"].insert({"hello": "world"}).seq
    1
    """
    trust = (verifier_key, state)
    options = (create, read_only, durability, memory_mb, *trust, wait_ms, master_key, shared)
    with _folders.opening(path, read_only, durability, memory_mb, master_key) as folder:
        native = _native.open(path, *options, backup, backup_take_over, awaited=False)
        return opened(native, path, folder)


def connect(
    urls: str,
    *,
    timeout_ms: int = 30_000,
    verifier_key: str | None = None,
    state: str | os.PathLike[str] | None = None,
    token: str | None = None,
    ca: str | os.PathLike[str] | None = None,
    reads: str | None = None,
) -> Database:
    """Connects to a server.

    `urls` can contain several addresses, separated by commas. The first one that responds is used.

    `timeout_ms` limits each call, including retries. `verifier_key` and `state` work as in `open`:
    only keys given by the caller are trusted, and none from the server.

    `token` is the access token or a file that contains it. `ca` is the PEM file with the CA
    certificate of the server. The defaults are `BLOCKDB_TOKEN` and `BLOCKDB_CA`.

    With `reads`, all given nodes of a cluster answer reads in turn. The value is the required
    consistency: `"linearizable"`, `"session"`, a maximum staleness such as `"5s"`, or `"local"`.
    """
    options = (timeout_ms, verifier_key, state, token, ca, reads)
    return Database(_native.connect(urls, *options, awaited=False), urls)


def restore(
    backup: str | os.PathLike[str],
    path: str | os.PathLike[str],
    blocks: Mapping[str, int] | None = None,
    *,
    at: datetime | str | None = None,
    erasures: str | None = None,
    undo_removals: bool = False,
) -> results.RestoreReport:
    """Creates a database in the folder `path` from a backup: a folder, or `"s3://bucket/prefix"`.

    `blocks` maps collections to the last block to restore. With `at`, the whole database is
    restored as it was at this time. `erasures` is a text that
    `Database.erasures` has returned: these records are erased again. `undo_removals` brings back
    what was erased or purged after `at`, which a backup that follows the log has for a day.

    If records in the backup are damaged, it creates the database with all that is intact. Then it
    raises `Corrupt`, which lists what is missing.

    >>> _ = db.backup("./copy")
    >>> blockdb.restore("./copy", "./again").collections[0].records
    2
    """
    chosen = list((blocks or {}).items())
    told = _native.restore(backup, path, chosen, at, erasures, undo_removals, awaited=False)
    return results.read(results.RestoreReport, told)


def verify_backup(backup: str | os.PathLike[str]) -> results.VerifiedBackup:
    """Lists the states of a backup in a folder or in `"s3://bucket/prefix"`, and checks its data.

    Damage is returned in `faults`. It is also marked in the backup, so that the next backup repairs
    it. An encrypted backup needs its master key in `BLOCKDB_MASTER_KEY`.

    >>> _ = db.backup("./nightly")
    >>> blockdb.verify_backup("./nightly").faults
    []
    """
    return results.read(results.VerifiedBackup, _native.verify_backup(backup, awaited=False))


def repair(path: str | os.PathLike[str], collection: str | None = None) -> results.RepairReport:
    """Rebuilds tables, indexes and tiles from the ledger. No process may have the database open."""
    return results.read(results.RepairReport, _native.repair(path, collection, awaited=False))
