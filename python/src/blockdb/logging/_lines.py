"""The fields of the documents: those of every line, and those of formatters and structlog."""

import json
import logging
import socket
import sys
from datetime import UTC, datetime
from typing import Any

from blockdb.logging._values import describe, free_name

HOST = socket.gethostname()
_PLAIN = logging.Formatter()

# Formatters of other handlers add `message` and `asctime`.
_STANDARD = frozenset([*vars(logging.LogRecord("", 0, "", 0, "", (), None)), "message", "asctime"])
_OWN = frozenset(
    "time level logger message arguments exception stack host process thread source".split()
    + ["dropped", "refused"]
)
_OF_STRUCTLOG = frozenset(["_logger", "_name"])
"""The attributes of a record whose message is an event of structlog."""


def _origin(record: logging.LogRecord) -> dict[Any, Any]:
    return {
        "time": datetime.fromtimestamp(record.created, UTC),
        "level": record.levelname,
        "logger": record.name,
        "host": HOST,
        "process": record.process,
        "thread": record.threadName,
        "source": {"file": record.pathname, "line": record.lineno, "function": record.funcName},
    }


def fields_of(record: logging.LogRecord, *, is_plain: bool) -> dict[Any, Any]:
    """Returns the fields of a line, with values that are not yet converted.

    With `is_plain`, the result has no objects of the program, so that none of their code runs.
    """
    fields = _origin(record)
    if is_plain:
        message = record.msg if type(record.msg) is str else object.__repr__(record.msg)
        return {**fields, "message": message}

    try:
        is_structured = isinstance(record.msg, dict) and not record.args
        fields["message"] = record.msg if is_structured else record.getMessage()
    except Exception:
        fields.update(message=describe(record.msg), arguments=record.args)
    if isinstance(record.exc_info, tuple) and record.exc_info[1] is not None:
        fields["exception"] = error = record.exc_info[1]
        # Like a formatter, prefer `exc_text`. A filter may have hidden secrets in it.
        if record.exc_text and record.exc_text != _PLAIN.formatException(record.exc_info):
            fields["exception"] = {"type": type(error).__qualname__, "traceback": record.exc_text}
    elif record.exc_text:
        # `SocketHandler` sends only the text.
        fields["exception"] = {"traceback": record.exc_text}
    if record.stack_info:
        fields["stack"] = record.stack_info

    is_event = isinstance(record.msg, dict) and _OF_STRUCTLOG <= vars(record).keys()
    for name, value in list(vars(record).items()):
        if name not in _STANDARD and not (is_event and name in _OF_STRUCTLOG):
            fields[free_name(name, _OWN, vars(record)) if name in _OWN else name] = value
    return _with_event(fields, fields.pop("message")) if is_event else fields


def formatted_fields_of(record: logging.LogRecord, text: str) -> dict[Any, Any]:
    """Returns the fields of a line that a formatter has turned into `text`.

    The formatter may hide secrets, so the record contributes only its origin.
    """
    try:
        event = json.loads(text)
    except ValueError, RecursionError:
        event = None
    return _with_event(_origin(record), event if isinstance(event, dict) else {"message": text})


def _with_event(fields: dict[Any, Any], given: dict[Any, Any]) -> dict[Any, Any]:
    """Adds the fields of a structured event, such as one of structlog."""
    event = dict(given)
    fields["message"] = event.pop("message" if "message" in event else "event", "")
    wanted = event.get("exc_info")
    error = sys.exc_info()[1] if wanted is True else wanted
    error = error[1] if isinstance(error, tuple) and len(error) == 3 else error
    if isinstance(error, BaseException):
        fields["exception"] = error
        del event["exc_info"]
    elif isinstance(event.get("exception"), str):
        fields["exception"] = {"traceback": event.pop("exception")}
    for name, value in event.items():
        is_copy = name in ("level", "logger") and describe(value).upper() == fields[name].upper()
        if not is_copy:
            is_taken = name in _OWN or name in fields
            fields[free_name(name, _OWN, {**event, **fields}) if is_taken else name] = value
    return fields
