"""Reads deterministic CBOR and documents (document.md), and checks the types of their items."""

import math
from collections.abc import Mapping
from dataclasses import dataclass

import cbor2

Document = dict[str, object]

INTEGERS = range(-(2**63), 2**63)
# The years 0000 to 9999.
MICROSECONDS = range(-62_167_219_200 * 10**6, 253_402_300_800 * 10**6)


class Refused(Exception):
    """The input breaks a rule of the format."""


@dataclass(frozen=True)
class Timestamp:
    """A moment, in microseconds since 1970."""

    microseconds: int


def require(holds: bool, fault: str) -> None:
    if not holds:
        raise Refused(fault)


def typed[T](item: object, kind: type[T]) -> T:
    """Returns the item if it has exactly this type. So a boolean does not count as an integer."""
    if isinstance(item, kind) and type(item) is kind:
        return item
    raise Refused(f"expected {kind.__name__}, found {type(item).__name__}")


def optional[T](item: object, kind: type[T]) -> T | None:
    return None if item is None else typed(item, kind)


def unsigned(item: object) -> int:
    number = typed(item, int)
    require(0 <= number < 2**64, f"{number} is not an unsigned number of 64 bits")
    return number


def optional_unsigned(item: object) -> int | None:
    return None if item is None else unsigned(item)


def sized(item: object, length: int) -> bytes:
    data = typed(item, bytes)
    require(len(data) == length, f"expected {length} bytes, found {len(data)}")
    return data


def array(item: object, *lengths: int) -> list[object]:
    """Returns an array, which must have one of the lengths if any are given."""
    items: list[object] = typed(item, list)
    require(not lengths or len(items) in lengths, f"unexpected array of {len(items)} items")
    return items


def fields_of(item: object, *names: str) -> list[object]:
    """Returns the values of an object that has exactly these fields."""
    fields: Document = typed(item, dict)
    require(set(fields) == set(names), f"expected the fields {names}, found {list(fields)}")
    return [fields[name] for name in names]


def utf8(data: bytes) -> str:
    try:
        return data.decode()
    except UnicodeDecodeError as error:
        raise Refused(f"invalid UTF-8: {error}") from error


def sequence(data: bytes) -> list[object]:
    """Decodes a CBOR sequence. It is deterministic if encoding it again gives the same bytes."""
    try:
        items = array(cbor2.loads(b"\x9f" + data + b"\xff"))
        again = b"".join(cbor2.dumps(item, canonical=True) for item in items)
    except cbor2.CBORError as error:
        raise Refused(f"invalid CBOR: {error}") from error
    require(again == data, "the CBOR is not deterministic")
    return items


def decode(data: bytes) -> object:
    return array(sequence(data), 1)[0]


def document(item: object) -> Document:
    """Checks the rules of documents on a decoded item, and converts its timestamps."""
    return typed(_value(item, 1), dict)


def _value(item: object, level: int) -> object:
    if isinstance(item, list | dict):
        require(level <= 100, "the document has more than 100 levels")
    if isinstance(item, list):
        return [_value(element, level + 1) for element in item]
    if isinstance(item, dict):
        require(not {"$binary", "$timestamp"} & set(item), "the document has a reserved name")
        return {typed(name, str): _value(value, level + 1) for name, value in item.items()}
    if isinstance(item, cbor2.CBORTag) and item.tag == 1001 and isinstance(item.value, Mapping):
        return _timestamp(item.value)
    if isinstance(item, float):
        require(math.isfinite(item), "a float is not finite")
    elif isinstance(item, int):
        require(int(item) in INTEGERS, f"{item} has more than 64 bits")
    else:
        require(item is None or isinstance(item, str | bytes), f"{item!r} is not a value")
    return item


def _timestamp(parts: Mapping[object, object]) -> Timestamp:
    require([typed(key, int) for key in parts] == [1, -6], "a timestamp has other parts")
    seconds, rest = typed(parts[1], int), unsigned(parts[-6])
    require(rest < 10**6 and seconds * 10**6 in MICROSECONDS, "a timestamp is out of range")
    return Timestamp(seconds * 10**6 + rest)
