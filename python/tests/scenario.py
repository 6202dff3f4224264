"""The format of the scenarios in `tests/conformance`, and its notation for values."""

import base64
import dataclasses
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import blockdb
from blockdb import results

COMMAND = re.compile(
    r"(?:(?P<variable>\w+) = )?(?P<target>[\w.]+)\.(?P<operation>\w+)"
    r"(?: (?P<arguments>\{.*?\}))?(?: \| (?P<fields>[\w.,#]+))?"
)


@dataclass
class Command:
    """A command and its expected output lines."""

    line: int
    text: str
    variable: str | None
    target: str
    operation: str
    arguments: dict[str, Any]
    fields: list[str]
    expected: list[str] = field(default_factory=list)


@dataclass
class Scenario:
    """A scenario file."""

    name: str
    only_embedded: bool
    commands: list[Command]


def scenarios(folder: Path) -> Iterator[Scenario]:
    for path in sorted(folder.glob("*.scenario")):
        text = path.read_text(encoding="utf-8")
        commands: list[Command] = []
        # Not splitlines, because a string may contain other characters that end lines.
        for number, line in enumerate(text.split("\n"), 1):
            if line.startswith(("> ", "! ")):
                commands[-1].expected.append(line)
            elif line and not line.startswith("#"):
                found = COMMAND.fullmatch(line)
                assert found, f"{path.name}:{number} cannot be read: {line}"
                commands.append(
                    Command(
                        line=number,
                        text=line,
                        variable=found["variable"],
                        target=found["target"],
                        operation=found["operation"],
                        arguments=native(json.loads(found["arguments"] or "{}")),
                        fields=(found["fields"] or "").split(",") if found["fields"] else [],
                    )
                )
        yield Scenario(path.stem, "# only embedded" in text.split("\n"), commands)


def native(value: Any) -> Any:
    """Converts BlockDB's JSON to Python values."""
    if isinstance(value, list):
        return [native(each) for each in value]
    if isinstance(value, dict):
        if list(value) == ["$binary"]:
            return base64.b64decode(value["$binary"])
        if list(value) == ["$timestamp"]:
            return datetime.fromisoformat(value["$timestamp"])
        return {name: native(each) for name, each in value.items()}
    return value


def told(value: Any) -> Any:
    """Converts a result to BlockDB's JSON, without the fields that differ between runs."""
    if isinstance(value, blockdb.Record):
        shown = {name: getattr(value, name) for name in ("collection", "key", "seq", "revision")}
        if value.schema is not None:
            shown["schema"] = value.schema
        return {**shown, "document": document(value.stored)}
    if dataclasses.is_dataclass(value):
        shown = {each.name: getattr(value, each.name) for each in dataclasses.fields(value)}
        if isinstance(value, results.Checked):
            del shown["origin"], shown["existed_before"], shown["assessment"]
            shown["replaces"] = value.replaces is not None
        return {name: told(each) for name, each in shown.items()}
    if isinstance(value, dict):
        return {name: told(each) for name, each in value.items()}
    if isinstance(value, list):
        return [told(each) for each in value]
    if isinstance(value, datetime):
        return _text(value)
    if isinstance(value, Decimal):
        return format(value, "f")
    return document(value)


def document(value: Any) -> Any:
    """Converts a value of a document to BlockDB's JSON."""
    if isinstance(value, bytes):
        return {"$binary": base64.b64encode(value).decode()}
    if isinstance(value, datetime):
        return {"$timestamp": _text(value)}
    if isinstance(value, list):
        return [document(each) for each in value]
    if isinstance(value, dict):
        return {name: document(each) for name, each in value.items()}
    return value


def _text(time: datetime) -> str:
    return time.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def part(value: Any, name: str) -> Any:
    """Returns one field. `a.b` is a field of a nested object, and `#name` the length of a list."""
    if name.startswith("#"):
        return len(part(value, name[1:]))
    for segment in name.split("."):
        value = value.get(segment) if isinstance(value, dict) else None
    return value


def same(answered: str, expected: str) -> bool:
    """Whether two output lines are equal. Values are compared with their types: 1 is not 1.0."""
    if answered.startswith("> ") and expected.startswith("> "):
        return bool(exact(json.loads(answered[2:])) == exact(json.loads(expected[2:])))
    return answered == expected


def exact(value: Any) -> Any:
    if isinstance(value, list):
        return [exact(each) for each in value]
    if isinstance(value, dict):
        return {name: exact(each) for name, each in value.items()}
    return type(value).__name__, value
