"""BlockDB: the append-only document database that can prove what it stores.

>>> import blockdb
>>> with blockdb.open("./data") as db:
...     events = db.create_collection("events")
...     record = events.insert({"user": "u1", "amount_cents": 1200}, key="e-1")
...     receipt = events.prove("e-1")
...     line = db.verifier_key()
>>> blockdb.check(receipt, verifier_key=line).record == record
True

`blockdb.aio` provides the same names for asyncio.
"""

import atexit as _atexit
import os as _os
import sys as _sys
from collections.abc import Mapping as _Mapping

from blockdb import _native, _reloading
from blockdb._native import Record, Removal
from blockdb._warnings import DeclarationWarning, FeedWarning
from blockdb.collection import Collection
from blockdb.database import BackupWarning, Database
from blockdb.errors import (
    AlreadyCommitted,
    Closed,
    CollectionExists,
    CollectionNotFound,
    Conflict,
    Corrupt,
    Deadlock,
    DuplicateKey,
    Erased,
    Error,
    IntegrityViolation,
    Internal,
    InvalidArgument,
    Locked,
    LockTimeout,
    NotFound,
    NotLeader,
    PermissionDenied,
    PreconditionFailed,
    RateLimited,
    ReadOnly,
    Retained,
    SchemaViolation,
    StorageFailed,
    StorageFull,
    Timeout,
    TooLarge,
    TransactionExpired,
    Unauthenticated,
    Unavailable,
    Unsupported,
    Unverified,
    Violation,
)
from blockdb.feeds import Changes, Commit, Watch
from blockdb.filters import Filter
from blockdb.indexes import Index
from blockdb.left_out import QueryWarning
from blockdb.opening import RecoveryWarning, connect, open, repair, restore, verify_backup
from blockdb.operations import Operation
from blockdb.periods import check_period
from blockdb.receipts import ProofWarning, check, check_answer, unpack
from blockdb.records import Find, Records
from blockdb.settings import Settings
from blockdb.transaction import Transaction, TransactionCollection
from blockdb.transfer import ExportOptions, ImportOptions
lazy from blockdb.excel import read_excel
lazy from blockdb.parquet import read_parquet

__version__ = _native.VERSION

__all__ = [
    "AlreadyCommitted",
    "BackupWarning",
    "Closed",
    "Collection",
    "CollectionExists",
    "CollectionNotFound",
    "Conflict",
    "Corrupt",
    "Database",
    "Deadlock",
    "DeclarationWarning",
    "DuplicateKey",
    "Erased",
    "Error",
    "ExportOptions",
    "FeedWarning",
    "Filter",
    "Find",
    "ImportOptions",
    "Index",
    "IntegrityViolation",
    "Internal",
    "InvalidArgument",
    "LockTimeout",
    "Locked",
    "NotFound",
    "NotLeader",
    "Operation",
    "PermissionDenied",
    "PreconditionFailed",
    "ProofWarning",
    "QueryWarning",
    "RateLimited",
    "ReadOnly",
    "Record",
    "Records",
    "Removal",
    "Changes",
    "Commit",
    "RecoveryWarning",
    "Retained",
    "SchemaViolation",
    "Settings",
    "StorageFailed",
    "StorageFull",
    "Timeout",
    "TooLarge",
    "Transaction",
    "TransactionCollection",
    "TransactionExpired",
    "Unauthenticated",
    "Unavailable",
    "Unsupported",
    "Unverified",
    "Violation",
    "Watch",
    "check",
    "check_answer",
    "check_period",
    "connect",
    "open",
    "read_excel",
    "read_parquet",
    "repair",
    "restore",
    "unpack",
    "verify_backup",
]

_Mapping.register(Record)

# The threads of awaited calls must not run Python code while the interpreter ends.
_atexit.register(_native.await_threads)

if hasattr(_os, "register_at_fork"):
    # A forked child process has none of the threads of an open database; see `blockdb.Closed`.
    _os.register_at_fork(after_in_child=_native.forked)

# This must be the last statement, because a failed import must not count as the first one.
_reloading.reinstate(_native.first_package(_sys.modules[__name__]))
