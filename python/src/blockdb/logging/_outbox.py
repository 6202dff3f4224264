"""The bounded buffer of one process, and the thread that writes it to the database.

A signal handler can log while its thread is inside `add`, and then wait for the writing thread.
So callers only share a reentrant lock and a `SimpleQueue`, and the writing thread takes no lock
of theirs. Each counter is changed by only one of the two sides.
"""

from __future__ import annotations

import os
import threading
import time
import uuid
from dataclasses import dataclass, field
from datetime import datetime
from queue import SimpleQueue
from typing import Any, NamedTuple

from blockdb.errors import Error
from blockdb.logging._lines import dropped_notice
from blockdb.logging._store import TIMEOUT_S, Keyed, Store, warn

BATCH_BYTES = 8 << 20
"""A batch ends with the line that reaches this size."""
RETRY_S = 0.25
"""The pause after a failure that can pass by itself."""
REFUSED_RETRY_S_MAX = 30
"""The pause doubles up to this after other failures. A server records each refused token."""


class Line(NamedTuple):
    document: dict[str, Any]
    size: int


class Drops(NamedTuple):
    """The number of all dropped lines, and the times of those that are not yet reported."""

    total: int
    since: datetime
    until: datetime


@dataclass
class Marker:
    """A place in the queue. The writing thread releases `passed` when earlier lines are stored."""

    closes: bool = False
    is_last: bool = False
    passed: threading.Lock = field(default_factory=threading.Lock)

    def __post_init__(self) -> None:
        self.passed.acquire()


class Outbox:
    def __init__(self, store: Store, bytes_max: int) -> None:
        self.store = store
        self._bytes_max = bytes_max
        self._queue: SimpleQueue[Line | Marker] = SimpleQueue()
        self._adding = threading.RLock()
        # Changed by callers.
        self._added_lines = self._added_bytes = 0
        self._drops: Drops | None = None
        self._stalled_at: int | None = None
        # Changed by the writing thread.
        self._written_lines = self._written_bytes = self._batches = self._reported_drops = 0
        self._failure: str | None = None
        self._key = 0
        self._thread = threading.Thread(target=self._run, name="blockdb.logging", daemon=True)
        self._thread.start()

    @property
    def unstored(self) -> int:
        """The lines in the buffer, and the dropped ones that are not yet reported."""
        dropped = self._drops.total if self._drops else 0
        return self._added_lines - self._written_lines + dropped - self._reported_drops

    @property
    def is_stalled(self) -> bool:
        """Whether a caller has waited in vain, and nothing was stored since then."""
        return self._stalled_at == self._batches

    def add(self, line: Line) -> None:
        """Adds a line. If the buffer is full and the database is away, the line is dropped."""
        while not self._try_add(line):
            if self._failure is not None or self.is_stalled or not self.drain(TIMEOUT_S):
                self._drop(line.document["time"])
                return

    def drain(self, timeout_s: float, *, closes: bool = False) -> bool:
        """Waits until the lines that were added so far are stored. Returns whether they are."""
        self._queue.put(marker := Marker(closes))
        if threading.current_thread() is self._thread:
            # A finalizer or a warning has logged on the writing thread.
            return False
        batches = self._batches
        if marker.passed.acquire(timeout=timeout_s):
            return True
        if timeout_s >= TIMEOUT_S and batches == self._batches and not self.is_stalled:
            self._stalled_at = batches
            warn(f"no line was stored for {timeout_s} s; calls do not wait until this changes")
        return False

    def stop(self) -> None:
        """Ends the thread after it has stored all lines."""
        self._queue.put(Marker(closes=True, is_last=True))

    def _try_add(self, line: Line) -> bool:
        with self._adding:
            waiting = self._added_bytes - self._written_bytes
            if waiting > 0 and waiting + line.size > self._bytes_max:
                return False
            self._added_lines += 1
            self._added_bytes += line.size
            self._queue.put(line)
            return True

    def _drop(self, time: datetime) -> None:
        with self._adding:
            drops = self._drops or Drops(0, time, time)
            is_first = drops.total == self._reported_drops
            self._drops = Drops(drops.total + 1, time if is_first else drops.since, time)
        if is_first:
            warn("the buffer is full, so new lines are dropped and counted; see buffer_mb")
            self._queue.put(Marker())

    def _run(self) -> None:
        while True:
            lines, markers = self._take()
            if lines:
                self._write([(self._next_key(), line.document) for line in lines])
                self._written_lines += len(lines)
                self._written_bytes += sum(line.size for line in lines)
                lines.clear()
            self._report_drops()
            if any(marker.closes for marker in markers):
                self.store.close()
            for marker in markers:
                marker.passed.release()
            if any(marker.is_last for marker in markers):
                return

    def _report_drops(self) -> None:
        while (drops := self._drops) and drops.total > self._reported_drops:
            notice = dropped_notice(drops.total - self._reported_drops, drops.since, drops.until)
            self._write([(self._next_key(), notice)])
            self._reported_drops = drops.total
            if not self._queue.empty():
                # The next batch reports further drops, so that they cannot delay it for ever.
                return

    def _take(self) -> tuple[list[Line], list[Marker]]:
        """Waits for one item, and takes those that already follow it."""
        lines, markers, size = [], [], 0
        while True:
            item = self._queue.get()
            if isinstance(item, Marker):
                markers.append(item)
            else:
                lines.append(item)
                size += item.size
            if size >= BATCH_BYTES or self._queue.empty():
                return lines, markers

    def _write(self, lines: list[Keyed]) -> None:
        """Repeats the write until it succeeds. Each new kind of failure is printed once."""
        name, pause_s = self.store.target.collection, RETRY_S
        while True:
            try:
                self.store.write(lines, is_repeat=self._failure is not None)
                break
            except Exception as error:
                code = error.code if isinstance(error, Error) else type(error).__name__
                if code != self._failure:
                    warn(f"cannot write to {name!r}, so lines wait in the buffer: {code}: {error}")
                self._failure = code
                can_pass = isinstance(error, Error) and error.retryable
                pause_s = RETRY_S if can_pass else min(2 * pause_s, REFUSED_RETRY_S_MAX)
                if self.store.target.is_server or not can_pass:
                    # Opening again replaces a dead connection, reads the file of the token, and
                    # recovers from a failed disk.
                    self.store.close()
            time.sleep(pause_s)
        self._batches += 1
        if self._failure is not None:
            self._failure = None
            warn(f"writing to {name!r} works again")

    def _next_key(self) -> str:
        """Returns a UUIDv7 above the previous one (RFC 9562, section 6.2, method 2)."""
        ms = time.time_ns() // 1_000_000
        if ms > self._key >> 80:
            # The highest random bit is 0, so that counting cannot reach the variant.
            random = int.from_bytes(os.urandom(10), "big") & (0xFFF << 64 | (1 << 61) - 1)
            self._key = ms << 80 | 0x7 << 76 | 0b10 << 62 | random
        else:
            self._key += 1
        return str(uuid.UUID(int=self._key))
