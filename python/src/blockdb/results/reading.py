"""Converts the JSON of reports to the classes of this package."""

import json
from datetime import datetime
from typing import Any

from blockdb._calls import then
from blockdb.models import build


def read[T](kind: type[T], text: str) -> T:
    """Converts a report to an object of the class `kind`. The report of an awaited call follows."""
    value: T = then(text, lambda text: build(kind, json.loads(text), _leaf))
    return value


def _leaf(kind: Any, value: Any) -> Any:
    return time(value) if kind is datetime else value


def time(text: str) -> datetime:
    """Parses a time in the engine's format."""
    return datetime.fromisoformat(text)
