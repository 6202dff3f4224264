"""Runs the scenarios of `tests/conformance`: embedded, in memory and on a server.

Each is played with blocking and with awaited calls.
"""

import asyncio
import dataclasses
import inspect
import json
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from conftest import CHECKOUT, Server
from scenario import Command, Scenario, document, part, same, scenarios, told
from waiting import (
    TIMEOUT,
)

import blockdb
from blockdb import aio
from blockdb.models import build

SCENARIOS = list(scenarios(CHECKOUT / "tests/conformance"))

# Arguments that have another name in Python than in the scenarios.
RENAMED = {"dir": "path", "from": "backup", "to": "path"}


@dataclasses.dataclass
class Customer:
    name: str


@dataclasses.dataclass
class Line:
    sku: str
    count: int


@dataclasses.dataclass
class Order:
    status: str
    customer: Customer
    lines: list[Line]


MODELS = {"order": Order}


class Play:
    """Runs the commands of a scenario on a database. `wait` returns the result of a call."""

    def __init__(
        self, package: Any, db: Any, key: str, folder: Path, wait: Callable[[Any], Any]
    ) -> None:
        self.package, self.db, self.key, self.folder = package, db, key, folder
        self.wait = wait
        self.variables: dict[str, Any] = {}

    def answer(self, command: Command) -> list[str]:
        """Executes a command and returns its output lines."""
        try:
            value = self.wait(self.call(command))
        except blockdb.Error as error:
            if command.fields[:1] == ["code"]:
                names = ("reason", "outcome_unknown", "retryable", "commit")
                known = {name: told(getattr(error, name, None)) for name in names}
                shown = {name: part(known, name) for name in command.fields[1:]}
                return [f"! {error.code}", *([f"> {json.dumps(shown)}"] if shown else [])]
            broken = [json.dumps(each._asdict()) for each in error.errors]
            kind = f"{error.code}/{error.reason}" if error.reason else error.code
            return [f"! {kind} {error.detail}", *(f"> {each}" for each in broken)]
        if command.operation == "changes":
            # Scenarios show what all languages have in `changes`.
            value = [it for it in value if isinstance(it, blockdb.Record)]
        if command.variable is not None:
            self.variables[command.variable] = (
                value[-1] if command.operation == "changes" else value
            )
            return []
        if value is None and command.operation not in ("get", "find_one", "next", "seal"):
            return []
        if isinstance(value, (self.package.Collection, type(self.db))):
            return []
        if command.operation == "unpack":
            value = list(value)
        if command.operation == "restore":
            value = len(value.collections)
        if command.operation == "run":
            value = value.results
        if command.operation == "consistency":
            value = value.path
        # Groups have the values of documents.
        show = document if command.operation == "aggregate" else told
        lines = [show(each) for each in (value if isinstance(value, list) else [value])]
        if command.fields:
            lines = [{name: part(line, name) for name in command.fields} for line in lines]
        return [f"> {json.dumps(line)}" for line in lines]

    def filled(self, value: Any) -> Any:
        """Replaces the name of a variable with its value."""
        if not isinstance(value, str) or not value.startswith("$"):
            return value
        if value.startswith("$DIR/"):
            return str(self.folder / value[len("$DIR/") :])
        name, _, field = value[1:].partition(".")
        return getattr(self.variables[name], field) if field else self.variables[name]

    def call(self, command: Command) -> Any:
        arguments = {
            RENAMED.get(name, name): self.filled(value) for name, value in command.arguments.items()
        }
        target, operation = self.target(command.target), command.operation
        if operation == "insert_many":
            arguments["items"] = [
                (item.get("key"), self.filled(item["document"])) for item in arguments["items"]
            ]
        if operation == "create_collection" and "indexes" in arguments:
            indexes = [dict(index) for index in arguments["indexes"]]
            arguments["indexes"] = {index.pop("name"): index for index in indexes}
        if operation == "update":
            fields = arguments.pop("set")
            arguments["function"] = lambda document: {**document, **fields}
        if "model" in arguments:
            model = MODELS[arguments.pop("model")]
            target = self.db.collection(command.target, model)
            arguments["function"] = lambda it: build(model, dataclasses.asdict(it) | fields)
        if operation == "next":
            arguments["timeout_ms"] = TIMEOUT * 1000
        if operation in ("check", "check_answer"):
            arguments.setdefault("verifier_key", self.key)
        if operation == "page":
            page = {name: arguments.pop(name) for name in ("limit", "cursor") if name in arguments}
            return target.find(**arguments).page(**page)
        if operation == "explain":
            return target.find(**arguments).explain()
        return getattr(target, operation)(**arguments)

    def target(self, word: str) -> Any:
        if word in ("db", "blockdb"):
            return self.db if word == "db" else self.package
        if word in self.variables:
            return self.variables[word]
        transaction, _, name = word.rpartition(".")
        return self.variables[transaction][name] if transaction else self.db[word]


def blocking(value: Any) -> Any:
    return value.all()[:1000] if isinstance(value, blockdb.Records) else value


async def awaiting(value: Any) -> Any:
    if isinstance(value, aio.Records):
        return [record async for record in value][:1000]
    return await value if inspect.isawaitable(value) else value


@pytest.fixture
def loop() -> Iterator[asyncio.AbstractEventLoop]:
    loop = asyncio.new_event_loop()
    yield loop
    loop.close()


@pytest.mark.parametrize("style", ["blocking", "awaiting"])
@pytest.mark.parametrize("place", ["embedded", "memory", "server"])
@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario.name)
def test_a_scenario_holds(
    scenario: Scenario,
    place: str,
    style: str,
    folder: Path,
    loop: asyncio.AbstractEventLoop,
    request: pytest.FixtureRequest,
) -> None:
    if place == "server" and scenario.only_embedded:
        pytest.skip("only embedded")
    with blockdb.open(folder / "data") as db:
        key = db.verifier_key()
    package: Any = blockdb if style == "blocking" else aio

    def wait(value: Any) -> Any:
        return blocking(value) if package is blockdb else loop.run_until_complete(awaiting(value))

    trust = {"verifier_key": key, "state": folder / "state"}
    if place == "server":
        server: Server = request.getfixturevalue("server")
        db = wait(package.connect(server.url, **trust))
    elif place == "memory":
        db = wait(package.open(":memory:", state=folder / "state"))
        key = wait(db.verifier_key())
    else:
        db = wait(package.open(folder / "data", **trust))
    play = Play(package, db, key, folder, wait)
    wrong = []
    for command in scenario.commands:
        answered, expected = play.answer(command), command.expected
        if len(answered) != len(expected) or not all(map(same, answered, expected, strict=True)):
            lines = [f"line {command.line}: {command.text}", "expected:", *expected]
            wrong.append("\n".join([*lines, "answered:", *answered]))
    play.wait(play.db.close())
    assert not wrong, "\n\n".join(wrong)


def test_there_are_scenarios() -> None:
    assert SCENARIOS
