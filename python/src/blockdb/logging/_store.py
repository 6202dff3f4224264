"""Writes batches of lines to a collection. Writing a batch again stores none of its lines twice."""

from __future__ import annotations

import contextlib
import os
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from blockdb import errors, opening, results
from blockdb.database import Database
from blockdb.logging._lines import as_text, refused_notice

TIMEOUT_S = 5
"""The longest wait for the database: of a request, of a caller, and at the end of the process."""
CONNECT_S = 0.2
"""How long a fork waits for a connection attempt. After this time, it only waits for the server."""

Keyed = tuple[str, dict[str, Any]]


def warn(message: str) -> None:
    """Prints on the standard error. `sys.stderr` is avoided, because it can lead to a logger."""
    # Without a standard error, there is no other place for the message.
    with contextlib.suppress(OSError):
        os.write(2, f"blockdb.logging: {message}\n".encode(errors="backslashreplace"))


@dataclass(frozen=True)
class Target:
    """The collection for the lines, and how to reach it."""

    db: str | Database
    collection: str
    token: str | None = field(repr=False)
    ca: str | os.PathLike[str] | None
    master_key: str | None = field(repr=False)

    @property
    def is_server(self) -> bool:
        return isinstance(self.db, str) and "://" in self.db

    def open(self) -> Database:
        if isinstance(self.db, Database):
            return self.db
        if self.is_server:
            timeout_ms = TIMEOUT_S * 1000
            return opening.connect(self.db, token=self.token, ca=self.ca, timeout_ms=timeout_ms)
        return opening.open(self.db, shared=True, master_key=self.master_key)


class Store:
    """The connection of one process. Only the handler's thread writes."""

    def __init__(self, target: Target) -> None:
        self.target = target
        self._db: Database | None = None
        self._lost = self._taken_lost = 0
        self._has_warned = False
        # These are held during native calls. A child that is forked in the middle of one can
        # inherit a held lock, such as that of a value which is initialised at its first use.
        self._connecting, self._calling = threading.Lock(), threading.Lock()
        self._paused: dict[int, list[threading.Lock]] = {}

    def write(self, lines: list[Keyed], *, is_repeat: bool) -> None:
        """Stores the lines. A line that the collection refuses is stored as text in a notice.

        `is_repeat` means that an earlier attempt may have stored some of them.
        """
        refused = list(self._insert(lines, is_repeat))
        if refused and not self._has_warned:
            self._has_warned = True
            warn(f"{self.target.collection!r} refused a line; it is kept as text: {refused[0][1]}")
        originals = {f"{key}-refused": (line, reason) for (key, line), reason in refused}
        notices = [(key, refused_notice(*original)) for key, original in originals.items()]
        for (key, _), _ in self._insert(notices, is_repeat):
            line, reason = originals[key]
            self._lost += 1
            warn(f"this line is not stored ({reason}): {as_text(line)}")

    def take_lost(self) -> int:
        """The number of lines since the previous call that were refused even as text."""
        taken, self._taken_lost = self._taken_lost, self._lost
        return self._taken_lost - taken

    def close(self) -> None:
        """Closes the database, unless it belongs to the program. The next write opens it again."""
        db, self._db = self._db, None
        if db is not None and db is not self.target.db:
            with self._calling:
                try:
                    db.close()
                except errors.Error as error:
                    warn(f"cannot close the database: {error}")

    def pause(self) -> None:
        """Waits for the current native call, and delays further ones until `resume`."""
        limits_s = ((self._connecting, CONNECT_S), (self._calling, TIMEOUT_S))
        held = [lock for lock, limit_s in limits_s if lock.acquire(timeout=limit_s)]
        self._paused[threading.get_ident()] = held

    def resume(self) -> None:
        for lock in self._paused.pop(threading.get_ident(), []):
            lock.release()

    def _insert(self, lines: list[Keyed], is_repeat: bool) -> Iterator[tuple[Keyed, str]]:
        """Inserts the lines, and yields the refused ones with the reasons."""
        if not lines:
            return
        try:
            result = self._insert_many(lines)
        except errors.TooLarge as error:
            # The server has a lower limit for requests.
            if len(lines) == 1:
                yield lines[0], error.detail
            else:
                yield from self._insert(lines[: len(lines) // 2], True)
                yield from self._insert(lines[len(lines) // 2 :], True)
            return

        for rejected in self._without_stored(result.errors) if is_repeat else result.errors:
            yield lines[rejected.index], rejected.detail
        if result.rejected > (listed := len(result.errors)):
            # A result lists only the first errors, so the other lines are sent again in parts.
            for start in range(result.errors[-1].index + 1, len(lines), listed):
                yield from self._insert(lines[start : start + listed], True)

    def _without_stored(self, rejected: list[results.BulkError]) -> list[results.BulkError]:
        """Leaves out the lines that were rejected because their own key exists."""
        duplicate = errors.DuplicateKey.code
        stored: set[str | None] = {"key_exists", "identical_document", "key_erased"}
        # A token without the permission `read` gets no reason. Then only a collection without a
        # unique index leaves no doubt.
        if self._db is not None and any(it.code == duplicate and not it.reason for it in rejected):
            with self._calling:
                if not any(it.unique for it in self._db[self.target.collection].indexes()):
                    stored.add(None)
        return [it for it in rejected if it.code != duplicate or it.reason not in stored]

    def _insert_many(self, lines: list[Keyed]) -> results.BulkResult:
        if self._db is None:
            with self._connecting if self.target.is_server else self._calling:
                self._db = self.target.open()
        with self._calling:
            collection = self._db[self.target.collection]
            try:
                return collection.insert_many(lines, on_error="skip")
            except errors.CollectionNotFound:
                # Only now, so that a token needs no permission to create an existing collection.
                self._db.create_collection(collection.name, if_not_exists=True)
                return collection.insert_many(lines, on_error="skip")
