"""The handler, and what happens to its buffer when the process forks or ends."""

from __future__ import annotations

import atexit
import logging
import multiprocessing
import multiprocessing.util
import os
import re
import threading
import weakref

from blockdb.database import Database
from blockdb.errors import InvalidArgument
from blockdb.logging._lines import fields_of
from blockdb.logging._outbox import Line, Outbox
from blockdb.logging._store import TIMEOUT_S, Store, Target, warn
from blockdb.logging._values import convert

NESTING_MAX = 2
"""Lines can be logged inside the conversion of a line, by a `__repr__` or a signal handler. Those
that are nested deeper keep only their unformatted message, which ends a recursion."""


class Handler(logging.Handler):
    """Stores each line as a document, whatever values it has.

    `db` is a folder, the address of a server, or an open database. A folder is opened with
    `shared=True`. `token` and `ca` work as in `connect`, and `master_key` as in `open`. A missing
    collection is created.

    A thread writes the lines at once, so a call does not wait for the disk. With `wait=True`, a
    call returns when its line is durable. This is the default in the workers of
    `multiprocessing.Pool` and other daemon processes, because their parent kills them.

    While the database is away, `buffer_mb` MiB of lines wait in memory. Further lines are dropped,
    and a document with the field `dropped` reports their number. Failures are printed on the
    standard error. No call waits for more than five seconds without progress.
    """

    def __init__(
        self,
        db: str | os.PathLike[str] | Database,
        collection: str = "logs",
        *,
        level: int | str = logging.NOTSET,
        wait: bool | None = None,
        buffer_mb: float = 64,
        token: str | os.PathLike[str] | None = None,
        ca: str | os.PathLike[str] | None = None,
        master_key: str | None = None,
    ) -> None:
        if not isinstance(buffer_mb, (int, float)) or not buffer_mb > 0:
            raise InvalidArgument(f"buffer_mb must be a number above 0, got {buffer_mb!r}")
        if not isinstance(wait, bool | None):
            raise InvalidArgument(f"wait must be True, False or None, got {wait!r}")
        token = None if token is None else os.fspath(token)
        self._target = Target(_place(db), collection, token, ca, master_key)
        self._wait = wait
        self._bytes_max = int(buffer_mb * (1 << 20))
        self._nesting = threading.local()
        self._start()
        super().__init__(level)
        _handlers.add(self)

    def handle(self, record: logging.LogRecord) -> bool:
        """Emits a line without the lock of the base class, so that threads share a write."""
        passed: bool | logging.LogRecord = self.filter(record)
        if passed:
            # Since Python 3.12, a filter can return another record.
            self.emit(passed if isinstance(passed, logging.LogRecord) else record)
        return bool(passed)

    def emit(self, record: logging.LogRecord) -> None:
        depth = getattr(self._nesting, "depth", 0)
        try:
            self._nesting.depth = depth + 1
            line = Line(*convert(fields_of(record, is_plain=depth >= NESTING_MAX)))
        except Exception:
            self.handleError(record)
            return
        finally:
            self._nesting.depth = depth
        self._outbox.add(line)
        wait = multiprocessing.current_process().daemon if self._wait is None else self._wait
        if wait or self._is_ending:
            self.flush()

    def drain(self, timeout_s: float = TIMEOUT_S) -> bool:
        """Waits until the lines that were logged so far are written. Returns whether they are.

        The result is also false if the collection has refused a line, even as text, since the
        previous call.
        """
        has_passed = self._outbox.drain(timeout_s)
        return self._outbox.store.take_lost() == 0 and has_passed

    def flush(self) -> None:
        """Like `drain`, but returns at once if an earlier call has waited in vain."""
        if self._outbox.unstored and not self._outbox.is_stalled:
            self._outbox.drain(TIMEOUT_S)

    def close(self) -> None:
        """Writes the lines, and closes the database if the handler has opened it.

        A later line opens it again, because `dictConfig` also closes handlers that stay in use.
        """
        self._outbox.drain(0 if self._outbox.is_stalled else TIMEOUT_S, closes=True)
        super().close()

    def _start(self) -> None:
        """Begins with an empty buffer. After a fork, the parent writes the earlier lines."""
        self._is_ending = False
        self._outbox = Outbox(Store(self._target), self._bytes_max)
        self._stop = weakref.finalize(self, self._outbox.stop)
        self._stop.atexit = False

    def _end(self) -> None:
        """Writes the buffer at the end of the process. Later lines wait for their write."""
        if self._is_ending:
            return
        self._is_ending = True
        # A long buffer can need more than one timeout. Waiting ends when nothing is stored.
        while (before := self._outbox.unstored) and not self._outbox.drain(TIMEOUT_S):
            if self._outbox.unstored >= before:
                warn(f"the process ends, and {self._outbox.unstored} lines are not stored")
                return


def _place(db: str | os.PathLike[str] | Database) -> str | Database:
    if isinstance(db, Database):
        return db
    place = os.fspath(db) if isinstance(db, (str, os.PathLike)) else ""
    if place in ("", ":memory:"):
        raise InvalidArgument(
            f"db must be a folder, the address of a server or a blockdb.Database, got {db!r}"
        )
    if re.fullmatch(r"[^/\\]+:\d{1,5}", place) and not os.path.exists(place):
        raise InvalidArgument(
            f"{place} looks like the address of a server; write http://{place}, "
            f"or ./{place} for a folder"
        )
    # The program may change its working directory before the first line.
    return place if "://" in place else os.path.abspath(place)


_handlers: weakref.WeakSet[Handler] = weakref.WeakSet()


def _before_fork() -> None:
    for handler in list(_handlers):
        handler._outbox.store.pause()


def _after_fork_in_parent() -> None:
    for handler in list(_handlers):
        handler._outbox.store.resume()


def _after_fork_in_child() -> None:
    for handler in list(_handlers):
        handler._stop.detach()
        handler._start()


def _end_all() -> None:
    for handler in list(_handlers):
        handler._end()


def _end_with_worker(_: object = None) -> None:
    """Workers of `multiprocessing` end by `os._exit`. They run these finalizers, not `atexit`."""
    multiprocessing.util.Finalize(None, _end_all, exitpriority=-100)


atexit.register(_end_all)
_end_with_worker()
# A worker begins by removing the finalizers of its parent.
multiprocessing.util.register_after_fork(_end_all, _end_with_worker)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_before_fork,
        after_in_parent=_after_fork_in_parent,
        after_in_child=_after_fork_in_child,
    )
