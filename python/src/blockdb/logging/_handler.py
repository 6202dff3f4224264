"""The handler, and what happens to its buffer when the process forks or ends."""

import atexit
import logging
import multiprocessing.util
import os
import re
import threading
import weakref

from blockdb import _folders, _native
from blockdb._folders import Folder
from blockdb.database import Database
from blockdb.errors import Error, InvalidArgument
from blockdb.logging._lines import HOST, fields_of, formatted_fields_of
from blockdb.logging._values import to_document

NESTING_MAX = 2
"""Lines can be logged inside the conversion of a line, by a `__repr__` or a signal handler. Those
that are nested deeper keep only their unformatted message, which ends a recursion."""


class Handler(logging.Handler):
    """Stores each line as a document, whatever values it has.

    `db` is a folder, the address of a server, or an open database. A folder is opened with
    `shared=True`. `token` and `ca` work as in `connect`, and `master_key` as in `open`. A missing
    collection is created.

    A call returns when its line is durable, so it does not matter how the process ends. With
    `wait=False` it returns at once, and another thread writes the line.

    While the database is away, `buffer_mb` MiB of lines wait in memory. Further lines are dropped,
    and a document with the field `dropped` reports their number. Failures are printed on the
    standard error. A call waits at most one second for a connection, and five seconds for a write.
    After a wait in vain, calls do not wait until the database is back. If the process ends before
    that, the lines of the buffer are printed on the standard error.

    With a subclass of `logging.Formatter`, only its result and the origin of the line are stored.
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
        place, self._master_key = _place(db), _folders.key_of(master_key)
        self._database = place if isinstance(place, Database) else None
        self._folder: Folder | None = None
        destination: _native.Database | Folder | tuple[str, str | None, str | None]
        if isinstance(place, Database):
            destination = place._native
        elif "://" in place:
            destination = (place, _text("token", token), _text("ca", ca))
        else:
            destination = self._folder = self._with_key(_folders.current(place))
        self._outbox = _native.Outbox(destination, collection, HOST, int(buffer_mb * (1 << 20)))
        self._waits = wait is not False
        self._ended_in: int | None = None
        self._nesting = threading.local()
        super().__init__(level)
        _folders.handlers.add(self)
        _handlers.add(self)

    def handle(self, record: logging.LogRecord) -> bool:
        """Emits a line without the lock of the base class, so that threads share a write."""
        passed = self.filter(record)
        if passed:
            # A filter can return another record.
            self.emit(passed if isinstance(passed, logging.LogRecord) else record)
        return bool(passed)

    def emit(self, record: logging.LogRecord) -> None:
        depth = getattr(self._nesting, "depth", 0)
        try:
            self._nesting.depth = depth + 1
            is_plain = depth >= NESTING_MAX
            # The class `Formatter` only arranges the fields that the document has separately.
            if is_plain or self.formatter is None or type(self.formatter) is logging.Formatter:
                fields = fields_of(record, is_plain=is_plain)
            else:
                fields = formatted_fields_of(record, self._formatted(record))
            line = to_document(fields)
        except Exception:
            self.handleError(record)
            return
        finally:
            self._nesting.depth = depth
        try:
            self._outbox.add(line)
        except Error:
            self.handleError(record)
            return
        if self._waits:
            self._outbox.flush()

    def _formatted(self, record: logging.LogRecord) -> str:
        """If the formatter fails, only the origin is stored, because the rest may have secrets."""
        try:
            return self.format(record)
        except Exception as error:
            self.handleError(record)
            return f"the formatter of this line raised {type(error).__name__}"

    def drain(self, timeout_s: float = 5) -> bool:
        """Waits until the lines that were logged so far are written. Returns whether they are.

        The result is also false if the collection has refused a line, even as text, since the
        previous call.
        """
        return self._outbox.drain(int(timeout_s * 1000))

    def flush(self) -> None:
        """Like `drain`, but returns at once if an earlier call has waited in vain."""
        self._outbox.flush()

    def close(self) -> None:
        """Writes the lines, and closes the database if the handler has opened it.

        A later line opens it again, because `dictConfig` also closes handlers that stay in use.
        """
        self._outbox.close(None)
        super().close()

    def _with_key(self, folder: Folder) -> Folder:
        return folder._replace(master_key=folder.master_key or self._master_key)

    def _follow(self, folder: Folder) -> None:
        """Takes the options with which the program opens a folder, if it is that of the handler."""
        folder = self._with_key(folder)
        if self._folder is not None and self._folder.path == folder.path and self._folder != folder:
            self._folder = folder
            self._outbox.close(folder)

    def _before_close(self, database: object) -> None:
        if database is self._database:
            self._outbox.flush()

    def _end(self) -> None:
        """Writes the buffer at the end of the process. Later lines wait for their write."""
        if self._ended_in != os.getpid():
            self._waits, self._ended_in = True, os.getpid()
            self._outbox.end()


def _text(name: str, given: str | os.PathLike[str] | None) -> str | None:
    if given is None:
        return None
    return _native.text(name, os.fspath(given) if isinstance(given, os.PathLike) else given)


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
    return place if "://" in place else os.path.realpath(place)


_handlers: weakref.WeakSet[Handler] = weakref.WeakSet()


def _before_fork() -> None:
    """A child that is forked in the middle of the first write could inherit a held lock."""
    for handler in list(_handlers):
        handler.flush()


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
    os.register_at_fork(before=_before_fork)
