"""The ordered encoding of values (index.md), and values as amounts and as times."""

import math
import re
import struct
from datetime import date
from decimal import Decimal
from fractions import Fraction

from encoding import INTEGERS, MICROSECONDS, Timestamp, typed

DECIMAL = re.compile(r"[+-]?(\d*\.)?\d+([eE][+-]\d{1,3})?", re.ASCII)
TIME = re.compile(
    r"(\d{4})-(\d\d)-(\d\d)[Tt ](\d\d):(\d\d)(?::(\d\d)(?:[.,](\d+))?)?"
    r" ?(?:UTC|GMT|(?:[Zz]|([+-])(\d\d)(?::?(\d\d))?)(?: [A-Z]{3,5}|\[.*\])?)",
    re.ASCII | re.DOTALL,
)

# The bits of `kinds`.
TEXT, DECIMAL_TEXT, TIME_TEXT, TIME_NUMBER = 1, 2, 4, 8


def encode(value: object) -> bytes:
    if value is None:
        return b"\x08"
    if isinstance(value, bool):
        return b"\x11" if value else b"\x10"
    if isinstance(value, int | float):
        return b"\x18" + _number(value)
    if isinstance(value, str):
        return b"\x20" + _escaped(value.encode())
    if isinstance(value, bytes):
        return b"\x28" + _escaped(value)
    if isinstance(value, Timestamp):
        return b"\x30" + (value.microseconds + 2**63).to_bytes(8, "big")
    if isinstance(value, list):
        return b"\x38" + b"".join(map(encode, value)) + b"\0"
    # The fields of a decoded document are in canonical order.
    fields = typed(value, dict).items()
    return b"\x40" + b"".join(encode(name) + encode(inner) for name, inner in fields) + b"\0"


def _escaped(data: bytes) -> bytes:
    return data.replace(b"\x01", b"\x01\x02").replace(b"\0", b"\x01\x01") + b"\0"


def _number(number: int | float) -> bytes:
    floor = float(number) or 0.0
    if floor > number:
        floor = math.nextafter(floor, -math.inf)
    bits = int.from_bytes(struct.pack(">d", floor), "big")
    bits ^= 2**64 - 1 if floor < 0 else 2**63
    rest = (int(number) - int(floor)).to_bytes(2, "big") if abs(floor) >= 2**53 else b""
    return bits.to_bytes(8, "big") + rest


def is_number(value: object) -> bool:
    return type(value) in (int, float)


def as_amount(value: object) -> Decimal | None:
    if is_number(value):
        return Decimal(repr(value))
    if isinstance(value, str) and len(value) <= 1000 and DECIMAL.fullmatch(value):
        return Decimal(value)
    return None


def closest_number(amount: Decimal) -> int | float | None:
    """The equal integer of 64 bits, or else the closest finite float."""
    if INTEGERS.start <= amount < INTEGERS.stop and amount == int(amount):
        return int(amount)
    return float(amount) if math.isfinite(float(amount)) else None


def as_number(value: object) -> object:
    """The value of `$number(PATH)`."""
    if is_number(value):
        return value
    amount = as_amount(value)
    return None if amount is None else closest_number(amount)


def time_of_text(value: object) -> Fraction | None:
    """The microseconds since 1970 of a time as text with an offset."""
    found = TIME.fullmatch(value) if isinstance(value, str) else None
    if found is None:
        return None
    year, month, day, hour, minute, second = map(int, found.groups("0")[:6])
    decimals, sign, offset_hours, offset_minutes = found.groups("0")[6:]
    if max(hour, int(offset_hours)) > 23 or max(minute, second, int(offset_minutes)) > 59:
        return None
    try:
        # `date` lacks the year 0, and the calendar repeats after 400 years of 146,097 days.
        days = (date(2000 + year % 400, month, day) - date(1970, 1, 1)).days
    except ValueError:
        return None
    days += (year // 400 - 5) * 146_097
    offset = (int(offset_hours) * 60 + int(offset_minutes)) * (-1 if sign == "-" else 1)
    seconds = ((days * 24 + hour) * 60 + minute - offset) * 60 + second
    time = (seconds + Fraction(Decimal(f"0.{decimals}"))) * 10**6
    return time if math.floor(time) in MICROSECONDS else None


def time_of_number(value: object) -> int | None:
    """The microseconds of a number since 1970, whose size gives its unit."""
    if not isinstance(value, int | float):
        return None
    for per_second in (1, 10**3, 10**6, 10**9):
        if 10**8 * per_second <= value < min(10**10 * per_second, 2**63):
            time = Fraction(value) * 10**6 / per_second
            return math.floor(time + Fraction(1, 2) if value % 1 else time)
    return None


def as_time(value: object) -> Timestamp | None:
    """The value of `$time(PATH)`."""
    if isinstance(value, Timestamp):
        return value
    time = time_of_text(value)
    if time is not None:
        return Timestamp(math.floor(time))
    microseconds = time_of_number(as_number(value))
    return None if microseconds is None else Timestamp(microseconds)


def kinds_of(value: object) -> int:
    """The bits that a value adds to `kinds`."""
    if not isinstance(value, str):
        return 0 if time_of_number(value) is None else TIME_NUMBER
    decimal = 0 if as_amount(value) is None else DECIMAL_TEXT
    return TEXT | decimal | (0 if time_of_text(value) is None else TIME_TEXT)
