"""Sends the current user and request to PostgreSQL, where `blockdb follow` reads them.

A message applies to the later changes of its transaction. It is sent before each statement that
writes, because a rollback to a savepoint also discards messages.
"""

import json
import re
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from contextvars import ContextVar
from typing import Any

#: With up to six bytes for a character, both fields stay below the size that `follow` accepts.
CHARACTERS_MAX = 300
NO_AUTHOR = b"{}"
#: A standby cannot write a message, and must still answer queries that call functions.
SEND = (
    "SELECT pg_catalog.pg_logical_emit_message(true, 'blockdb', CAST({} AS bytea)) "
    "WHERE NOT pg_catalog.pg_is_in_recovery()"
)

QUOTED = re.compile(
    r"""(?P<comment>--[^\n]*|/\*.*?\*/)|\bE'(?:[^'\\]|\\.|'')*'|'[^']*'|"[^"]*"
    |(?P<tag>\$(?:[^\W\d]\w*)?\$).*?(?P=tag)""",
    re.IGNORECASE | re.DOTALL | re.VERBOSE,
)
WRITE = re.compile(r"\s*(INSERT|UPDATE|DELETE|MERGE|TRUNCATE|EXECUTE|COPY)\b", re.IGNORECASE)
#: These can commit, which PostgreSQL refuses inside a transaction that the client has begun.
PROCEDURE = re.compile(r"\s*(CALL|DO)\b", re.IGNORECASE)
CONTROL = re.compile(r"\s*(BEGIN|START|COMMIT|END|ROLLBACK|ABORT|PREPARE)\b", re.IGNORECASE)
NESTED_WRITE = re.compile(
    r"\s*(WITH|EXPLAIN)\b.*\b(INSERT|UPDATE|DELETE|MERGE)\b", re.IGNORECASE | re.DOTALL
)
#: `VALUES (f(…))`, `SELECT f(…)` without a table, or `SELECT … FROM f(…)`.
FUNCTION = re.compile(
    r"\s*VALUES\b|"
    r"\s*SELECT\s+(?:(?!pg_)[\w.]+\s*\((?!.*\bFROM\b)|[\w\s,.*]+\bFROM\s+(?!pg_)[\w.]+\s*\()",
    re.IGNORECASE | re.DOTALL,
)

_author: ContextVar[tuple[object, object]] = ContextVar("blockdb_author", default=(None, None))


@contextmanager
def acting_as(user: object, request: object = None) -> Iterator[None]:
    """Names the user and the request of the statements that this thread or task runs in the block.

    Both are stored as text. `user` can be a function, which is called before each write.
    """
    token = _author.set((user, request))
    try:
        yield
    finally:
        _author.reset(token)


def _message() -> bytes:
    user, request = _author.get()
    if callable(user):
        # The function may run statements itself, for example to load a session.
        with acting_as(None, request):
            user = user()
    fields = {"user": user, "request": request}
    texts = {name: _shorten(str(value)) for name, value in fields.items() if value is not None}
    return json.dumps(texts, ensure_ascii=False).encode(errors="replace")


def _shorten(text: str) -> str:
    return text if len(text) <= CHARACTERS_MAX else text[: CHARACTERS_MAX - 1] + "…"


def _statements(sql: Any, driver: Any) -> list[str]:
    """The statements of `sql`, without comments and with the word `x` for each quoted part."""
    if hasattr(sql, "as_string"):
        sql = sql.as_string(driver)
    text = sql.decode(errors="replace") if isinstance(sql, bytes) else str(sql)
    return QUOTED.sub(lambda found: " " if found["comment"] else "x", text).split(";")


def _is_idle(driver: Any) -> bool:
    """Whether the connection of psycopg, psycopg2 or asyncpg is outside a transaction."""
    if hasattr(driver, "is_in_transaction"):
        return not driver.is_in_transaction()
    return bool(driver.info.transaction_status == 0)


class Announcer:
    """Sends the messages of one connection."""

    def __init__(self, placeholder: str = "%s") -> None:
        self._send = SEND.format(placeholder)
        #: The last message of the open transaction. It is empty if a rollback may have removed it.
        self._sent: bytes | None = None

    def run[T](self, connection: Any, driver: Any, sql: object, execute: Callable[[], T]) -> T:
        """Calls `execute`, which runs `sql`, after a message if it needs one.

        `connection` follows the DB-API. `driver` is the same, or the asynchronous one below it.
        """
        if _is_idle(driver):
            self._sent = None
        if self._sent is None and _author.get() == (None, None):
            return execute()
        statements = _statements(sql, driver)

        def has(*patterns: re.Pattern[str]) -> bool:
            return any(pattern.match(text) for pattern in patterns for text in statements)

        if CONTROL.match(statements[0]):
            # In a failed transaction, PostgreSQL accepts nothing before the rollback.
            self._sent = None if self._sent is None else b""
            return execute()
        writes = has(WRITE, PROCEDURE, NESTED_WRITE, FUNCTION)
        if not writes and self._sent is None:
            return execute()
        # A query can write in a function, which must not get the previous user of the transaction.
        message = _message()
        if message == self._sent and not writes or message == NO_AUTHOR and self._sent is None:
            return execute()
        if not (connection.autocommit and _is_idle(driver)):
            with closing(connection.cursor()) as cursor:
                cursor.execute(self._send, (message,))
            self._sent = message
            return execute()
        if has(PROCEDURE, CONTROL):
            return execute()
        return self._in_transaction(connection, driver, message, execute)

    def _in_transaction[T](
        self, connection: Any, driver: Any, message: bytes, execute: Callable[[], T]
    ) -> T:
        """In autocommit mode, the message would otherwise be a transaction of its own."""
        with closing(connection.cursor()) as cursor:
            try:
                cursor.execute("BEGIN")
                cursor.execute(self._send, (message,))
                result = execute()
                cursor.execute("COMMIT")
            except BaseException as error:
                try:
                    if not _is_idle(driver):
                        cursor.execute("ROLLBACK")
                except Exception as lost:
                    # The first error has the cause. No later statement may join the transaction.
                    connection.close()
                    raise error from lost
                raise
        return result
