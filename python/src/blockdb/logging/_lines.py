"""The fields of the documents: of a program's lines, and of the handler's own notices."""

from __future__ import annotations

import json
import logging
import os
import socket
from datetime import datetime, timezone
from typing import Any

from blockdb.logging._values import describe, free_name, to_document

HOST = socket.gethostname()

# Formatters of other handlers add `message` and `asctime`.
_STANDARD = frozenset([*vars(logging.LogRecord("", 0, "", 0, "", (), None)), "message", "asctime"])
_OWN = frozenset(
    "time level logger message arguments exception stack host process thread source".split()
    + ["dropped", "refused"]
)


def time_of(record: logging.LogRecord) -> datetime:
    return datetime.fromtimestamp(record.created, timezone.utc)


def fields_of(record: logging.LogRecord, *, is_plain: bool) -> dict[Any, Any]:
    """Returns the fields of a line, with values that are not yet converted.

    With `is_plain`, the result has no objects of the program, so that none of their code runs.
    """
    fields: dict[Any, Any] = {
        "time": time_of(record),
        "level": record.levelname,
        "logger": record.name,
        "host": HOST,
        "process": record.process,
        "thread": record.threadName,
        "source": {"file": record.pathname, "line": record.lineno, "function": record.funcName},
    }
    if is_plain:
        message = record.msg if type(record.msg) is str else object.__repr__(record.msg)
        return {**fields, "message": message}

    try:
        is_structured = isinstance(record.msg, dict) and not record.args
        fields["message"] = record.msg if is_structured else record.getMessage()
    except Exception:
        fields.update(message=describe(record.msg), arguments=record.args)
    if isinstance(record.exc_info, tuple) and record.exc_info[1] is not None:
        fields["exception"] = record.exc_info[1]
    elif record.exc_text:
        # `SocketHandler` sends only the text.
        fields["exception"] = {"traceback": record.exc_text}
    if record.stack_info:
        fields["stack"] = record.stack_info

    for name, value in list(vars(record).items()):
        if name not in _STANDARD:
            fields[free_name(name, _OWN, vars(record)) if name in _OWN else name] = value
    return fields


def dropped_notice(count: int, since: datetime, until: datetime) -> dict[str, Any]:
    message = f"{count} lines were dropped, because the buffer was full"
    return _notice(since, message, dropped={"lines": count, "since": since, "until": until})


def refused_notice(document: dict[str, Any], reason: str) -> dict[str, Any]:
    refused = {"reason": reason, "line": as_text(document)}
    return _notice(document["time"], "the collection refused a line", refused=refused)


def as_text(document: dict[str, Any]) -> str:
    return json.dumps(document, default=describe, ensure_ascii=False)


def _notice(time: datetime, message: str, **fields: Any) -> dict[str, Any]:
    origin = {"level": "ERROR", "logger": "blockdb", "host": HOST, "process": os.getpid()}
    return to_document({"time": time, "message": message, **origin, **fields})
