"""Refuses the calls that a lazy result cannot make while `_lazy` reads it before the commit.

A feed would wait with the locks held. A call outside the transaction would miss its writes. The
native part finds such calls, and uses `current` and `Reading.refuse_call`.
"""

from __future__ import annotations

import contextlib
from collections.abc import Generator
from contextvars import ContextVar
from typing import NoReturn

from blockdb import _native
from blockdb.errors import InvalidArgument


class Reading:
    """The reading of the result of one transaction."""

    def __init__(self, transaction: _native.Transaction) -> None:
        self.transaction = transaction
        self.is_over = False
        self.refusal: InvalidArgument | None = None

    def refuse(self, detail: str) -> NoReturn:
        self.refusal = InvalidArgument(detail)
        raise self.refusal

    def refuse_call(self, collection: str | None) -> NoReturn:
        used = "the database" if collection is None else f"the collection {collection!r}"
        self.refuse(
            f"the returned generator uses {used} outside its transaction, and would miss the "
            "uncommitted writes; use tx, or create the generator after the transaction"
        )


# The tasks that a generator starts inherit this, because they work for the generator.
_readings: ContextVar[tuple[Reading, ...]] = ContextVar("blockdb_readings", default=())


def current() -> list[Reading]:
    """Returns the readings that the current code belongs to."""
    return [each for each in _readings.get() if not each.is_over]


@contextlib.contextmanager
def reading(transaction: _native.Transaction) -> Generator[None, None, None]:
    """Checks the calls of the block. Raises a refusal again if the block has caught it."""
    own = Reading(transaction)
    token = _readings.set((*current(), own))
    _native.count_reading(True)
    try:
        yield
    finally:
        _native.count_reading(False)
        own.is_over = True
        _readings.reset(token)
    if own.refusal is not None:
        raise own.refusal


def check_feed() -> None:
    """Refuses to wait for a feed during a reading."""
    for each in current():
        each.refuse(
            "the returned generator reads a feed, which would wait before the commit with the "
            "locks held; create the generator after the transaction"
        )
