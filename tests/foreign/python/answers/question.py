"""Questions, and the window of a question in a map."""

from dataclasses import dataclass

from encoding import Document, Refused, Timestamp, decode, document, require, typed
from maps import Map
from values import (
    DECIMAL_TEXT,
    TEXT,
    TIME_NUMBER,
    TIME_TEXT,
    as_amount,
    closest_number,
    encode,
    is_number,
    time_of_text,
)

SIDES = {"$gt", "$gte", "$lt", "$lte"}


@dataclass(frozen=True)
class Question:
    filter: bytes
    form: str
    as_of_seq: int | None

    def sees(self, seq: int) -> bool:
        return self.as_of_seq is None or seq <= self.as_of_seq


def after(data: bytes) -> bytes:
    kept = data.rstrip(b"\xff")
    return kept[:-1] + bytes([kept[-1] + 1])


def window(question: Question, within: Map) -> tuple[bytes, bytes]:
    """Returns `low` and `high`."""
    require(len(question.filter) <= 65_536, "the filter is too long")
    conditions = document(decode(question.filter))
    names = (within.fields or ["$key"])[: len(conditions)]
    require(set(names) == set(conditions), "the filter does not name the first fields of the map")
    operators = [_operators(conditions[name]) for name in names]

    if question.form == "history":
        one_key = not within.fields and [set(each) for each in operators] == [{"$eq"}]
        require(one_key, "a history needs the key map and an equality")
    elif question.form == "totals":
        require(bool(within.fields), "totals need an index map")
        require(question.as_of_seq is None, "totals cannot have as_of_seq")
    else:
        require(question.form == "records", f"unknown form {question.form!r}")

    if not names:
        return b"\x01", b"\xff"
    equalities = b""
    for at, condition in enumerate(operators):
        kinds = within.kinds[at] if within.fields else None
        if set(condition) != {"$eq"}:
            require(at == len(names) - 1, "only the last field can have a range or a prefix")
            return _range(equalities, condition, kinds)
        equalities += _operand(condition["$eq"], kinds, in_range=False)
    return equalities, after(equalities)


def _operators(condition: object) -> Document:
    if isinstance(condition, dict) and set(condition) != {"$decimal"}:
        return condition
    return {"$eq": condition}


def _range(equalities: bytes, condition: Document, kinds: int | None) -> tuple[bytes, bytes]:
    if set(condition) == {"$prefix"}:
        low = equalities + encode(typed(condition["$prefix"], str))[:-1]
        return low, after(low)

    require(set(condition) <= SIDES, "a condition has another operator")
    require(len({name[:3] for name in condition}) == len(condition), "a range has a side twice")
    operands = {name: _operand(each, kinds, in_range=True) for name, each in condition.items()}
    tags = {operand[:1] for operand in operands.values()}
    require(len(tags) == 1, "a range needs operands of one type")
    low = equalities + tags.pop()
    high = after(low)
    for name, operand in operands.items():
        bound = after(equalities + operand) if name in ("$gt", "$lte") else equalities + operand
        low, high = (bound, high) if name.startswith("$gt") else (low, bound)
    require(low < high, "the range is empty")
    return low, high


def _operand(operand: object, kinds: int | None, in_range: bool) -> bytes:
    """Encodes the value that an operand stands for. `kinds` is `None` in the key map."""
    if kinds is None:
        return encode(typed(operand, str))
    forbidden = 0
    if isinstance(operand, dict) and set(operand) == {"$decimal"}:
        operand, forbidden = _exact_number(typed(operand["$decimal"], str)), DECIMAL_TEXT
    elif isinstance(operand, Timestamp):
        forbidden = TIME_TEXT | TIME_NUMBER
    elif in_range and is_number(operand):
        forbidden = DECIMAL_TEXT
    elif in_range and (time := time_of_text(operand)) is not None:
        require(time.denominator == 1, "a time has a fraction of a microsecond")
        operand, forbidden = Timestamp(int(time)), TEXT | TIME_NUMBER
    require(not isinstance(operand, list | dict), "an operand is an array or an object")
    unordered = operand is None or isinstance(operand, bool)
    require(not (in_range and unordered), "a range has null or a boolean")
    require(not kinds & forbidden, "a query would also match values outside the window")
    return encode(operand)


def _exact_number(written: str) -> int | float:
    amount = as_amount(written)
    number = None if amount is None else closest_number(amount)
    if number is None or as_amount(number) != amount:
        raise Refused(f"{written!r} is not the amount of a number")
    return number
