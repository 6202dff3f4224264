"""Reads the JSON answers of `perform` that are not one report. Awaited answers stay awaited."""

import json

from blockdb._calls import then
lazy from blockdb import results


def read_field[T](kind: type[T], name: str, answer: str) -> T:
    """Converts the field `name` of an answer to an object of the class `kind`."""
    return then(answer, lambda text: results.read(kind, json.dumps(json.loads(text)[name])))


def discard(answer: str) -> None:
    """Ignores the answer of an operation that has no result."""
    return then(answer, lambda _: None)
