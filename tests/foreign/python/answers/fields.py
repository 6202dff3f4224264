"""Finds the value of a map's field in a record (queries.md, "Names of fields")."""

import re

from encoding import Document, require
from values import as_number, as_time

READ_AS = re.compile(r"\$(number|time)\((.+)\)", re.DOTALL)
ESCAPED = r"\\([\\.$, -])"


def check_field(field: str) -> None:
    """Refuses a name that is neither `$actor`, a path, nor a path in `$number` or `$time`."""
    read = READ_AS.fullmatch(field)
    path = read[2] if read else field
    plain = bool(path) and (not path.startswith("$") or path == "$empty")
    require(field == "$actor" or plain, f"a map cannot have the field {field!r}")


def value_at(field: str, document: Document, actor: str | None) -> object:
    if field == "$actor":
        return actor
    read = READ_AS.fullmatch(field)
    if read:
        value = _at_path(read[2], document)
        return as_number(value) if read[1] == "number" else as_time(value)
    return _at_path(field, document)


def _at_path(path: str, document: Document) -> object:
    for names in [[""]] if path == "$empty" else [path.split("."), _unescaped(path)]:
        value = _find(names, document)
        if value is not None:
            require(not isinstance(value, list), f"the value at {path!r} is an array, or in one")
            return value
    return None


def _unescaped(path: str) -> list[str]:
    names = [""]
    for token in re.finditer(f"{ESCAPED}|.", path, re.DOTALL):
        if token[0] == ".":
            names.append("")
        else:
            names[-1] += token[1] or token[0]
    return names


def _find(names: list[str], value: object) -> object:
    """The first value other than null. Values from the objects of an array form an array."""
    if not names:
        return value
    if isinstance(value, list):
        reached = (_find(names, each) for each in value if isinstance(each, dict))
        return [each for each in reached if each is not None] or None
    if isinstance(value, dict):
        for count in range(1, len(names) + 1):
            found = _find(names[count:], value.get(".".join(names[:count])))
            if found is not None:
                return found
    return None
