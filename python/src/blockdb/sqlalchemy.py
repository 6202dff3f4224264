"""Records who changed a row, for SQLAlchemy applications whose PostgreSQL `blockdb follow` reads.

Call `track(engine)` once, and run statements in a block of `acting_as`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary, WeakSet

from sqlalchemy import Engine, event

from ._who import Announcer, acting_as

if TYPE_CHECKING:
    from sqlalchemy.ext.asyncio import AsyncEngine

__all__ = ["acting_as", "track"]

#: The supported drivers, with their placeholders for a parameter.
_PLACEHOLDERS = {"psycopg": "%s", "psycopg2": "%s", "asyncpg": "$1"}
#: By connection of the driver. `Connection.info` does not exist yet for an engine's first queries.
_announcers: WeakKeyDictionary[object, Announcer] = WeakKeyDictionary()
#: The dialects that have the listeners. `event.contains` compares addresses, so it can take a new
#: engine for one that was freed.
_tracked: WeakSet[object] = WeakSet()


def track(engine: Engine | AsyncEngine) -> None:
    """Sends the user and the request of `acting_as` with the changes that `engine` makes.

    An engine of another database than PostgreSQL is not changed. Raises `ValueError` for another
    driver than psycopg, psycopg2 or asyncpg.
    """
    if not isinstance(engine, Engine):
        engine = engine.sync_engine
    if engine.dialect.name != "postgresql":
        return
    if engine.driver not in _PLACEHOLDERS:
        raise ValueError(
            f"the driver {engine.driver} is not supported; use psycopg, psycopg2 or asyncpg"
        )
    if engine.dialect not in _tracked:
        for name, listener in _LISTENERS.items():
            event.listen(engine, name, listener)
        _tracked.add(engine.dialect)


def _listener(name: str) -> Any:
    """A listener that takes the place of the dialect's method `name`, and calls it."""

    def listener(cursor: Any, statement: str, *rest: Any) -> bool:
        context = rest[-1]
        if context is None:
            return False
        dialect, pooled = context.dialect, context.root_connection.connection
        driver = pooled.driver_connection
        if driver not in _announcers:
            _announcers[driver] = Announcer(_PLACEHOLDERS[dialect.driver])
        _announcers[driver].run(
            pooled.dbapi_connection,
            driver,
            statement,
            lambda: getattr(dialect, name)(cursor, statement, *rest),
        )
        return True

    return listener


_LISTENERS = {
    name: _listener(name) for name in ("do_execute", "do_executemany", "do_execute_no_params")
}
