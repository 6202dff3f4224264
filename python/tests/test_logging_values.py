"""No value makes a line of `blockdb.logging` disappear."""

import builtins
import doctest
import enum
import json
import logging
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from pathlib import PurePosixPath
from typing import Any
from uuid import UUID

import pytest

import blockdb
import blockdb.logging
from blockdb.logging import Handler, to_document


class Log(logging.Logger):
    def __init__(self, db: blockdb.Database) -> None:
        super().__init__("shop")
        self.db, self.handler = db, Handler(db)
        self.addHandler(self.handler)

    def stored(self) -> list[dict[str, Any]]:
        assert self.handler.drain(60)
        return [record.document for record in self.db["logs"].scan()]


@pytest.fixture
def log() -> Iterator[Log]:
    with blockdb.open(":memory:") as db:
        yield Log(db)


class Colour(enum.Enum):
    RED = "red"


@dataclass
class Login:
    user: str
    password: str = field(repr=False)


class Broken:
    def __repr__(self) -> str:
        raise RuntimeError("no text")


class BrokenMapping(dict[str, int]):
    def items(self) -> Any:
        raise RuntimeError("no items")


BROKEN = Broken()
CYCLE: list[Any] = [1]
CYCLE.append(CYCLE)
NOON = datetime(2026, 1, 31, 12, 0, 0, 5, UTC)
TOO_EARLY = datetime.min.replace(tzinfo=timezone(timedelta(hours=1)))
VALUES: list[tuple[Any, Any]] = [
    (UUID(int=1), "00000000-0000-0000-0000-000000000001"),
    ([Decimal("12.50"), Decimal("1E+3"), Decimal("NaN")], ["12.50", "1000", "NaN"]),
    (Decimal("1E+999999999"), "1E+999999999"),
    ([date(2026, 1, 31), datetime(2026, 1, 31)], ["2026-01-31", "2026-01-31T00:00:00"]),
    (NOON.astimezone(timezone(timedelta(hours=2))), NOON),
    (TOO_EARLY, "0001-01-01 00:00:00+01:00"),
    ([float("nan"), float("-inf"), 0.5], ["NaN", "-Infinity", 0.5]),
    ([2**63 - 1, 2**63, -(2**63), True], [2**63 - 1, "9223372036854775808", -(2**63), True]),
    (16**5000, "0x1" + "0" * 5000),
    ({1: "a", "1": "b", None: "c", (2, 3): "d"}, {"1": "a", "_1": "b", "None": "c", "(2, 3)": "d"}),
    ([{3, 1, 2}, frozenset([None])], [[1, 2, 3], [None]]),
    (KeyError("k"), {"type": "KeyError", "message": "'k'"}),
    (CYCLE, [1, "[circular]"]),
    ({"é\ud800": "\udfff😀"}, {"é\\ud800": "\\udfff😀"}),
    ({"$timestamp": 1, "$binary": 2, "$ref": 3}, {"_$timestamp": 1, "_$binary": 2, "$ref": 3}),
    ([BROKEN, BrokenMapping(a=1)], [object.__repr__(BROKEN), "{'a': 1}"]),
    ([Colour.RED, PurePosixPath("/a"), bytearray(b"\xff")], ["red", "/a", b"\xff"]),
    (Login("ada", "secret"), {"user": "ada"}),
]


def test_each_value_is_stored(log: Log) -> None:
    for value, _ in VALUES:
        log.info("line", extra={"value": value})
    assert [line["value"] for line in log.stored()] == [expected for _, expected in VALUES]


def test_a_line_has_its_origin_and_a_time_that_can_be_grouped(log: Log) -> None:
    log.info("%d items", 3, extra={"time": "late", "level": 7, "dropped": 1, "truncated": 0})
    try:
        raise ValueError("bad")
    except ValueError:
        log.exception({"step": 2}, stack_info=True)
    first, second = log.stored()
    assert (first["message"], first["level"], first["logger"]) == ("3 items", "INFO", "shop")
    assert [first[f"_{it}"] for it in ("time", "level", "dropped", "truncated")] == [
        "late",
        7,
        1,
        0,
    ]
    assert first["source"]["file"] == __file__
    assert second["message"] == {"step": 2} and __file__ in second["stack"]
    assert 'raise ValueError("bad")' in second["exception"]["traceback"]
    assert abs(first["time"] - datetime.now(UTC)) < timedelta(minutes=5)
    assert sum(day["count"] for day in log.db["logs"].aggregate(per="day", time="time")) == 2
    assert {UUID(record.key).version for record in log.db["logs"].scan()} == {7}


def test_a_message_that_cannot_be_formatted_keeps_its_arguments(log: Log) -> None:
    log.info("%d items", "three")
    log.info(BROKEN)
    first, second = log.stored()
    assert (first["message"], first["arguments"]) == ("%d items", ["three"])
    assert "Broken object" in second["message"]


def test_a_group_that_was_never_raised_keeps_its_exceptions(log: Log) -> None:
    group = vars(builtins)["ExceptionGroup"]("both failed", [KeyError("card"), OSError("bank")])
    log.error("not paid", extra={"error": group})
    text = log.stored()[0]["error"]["traceback"]
    assert "KeyError: 'card'" in text and "OSError: bank" in text


def test_a_line_has_the_values_of_the_moment_of_its_call(log: Log) -> None:
    items = [1]
    log.info("line", extra={"items": items})
    items.append(2)
    assert log.stored()[0]["items"] == [1]


def test_an_object_that_logs_itself_causes_no_recursion(log: Log) -> None:
    class Talkative:
        def __repr__(self) -> str:
            log.info("describing %r", self)
            return "it"

    log.info("got %r", Talkative())
    assert [it["message"] for it in log.stored()] == ["describing %r", "describing it", "got it"]


def test_deep_levels_become_text(log: Log) -> None:
    for levels in (200, 20_000):
        value: Any = "core"
        for _ in range(levels):
            value = [value]
        log.info("line", extra={"value": value})
    deep, bottomless = log.stored()
    assert "truncated" not in deep and bottomless["truncated"]
    value, levels = deep["value"], 0
    while value != "core":
        value, levels = (
            (json.loads(value), levels) if isinstance(value, str) else (*value, levels + 1)
        )
    assert levels == 200


def doubled(times: int) -> list[Any]:
    return [doubled(times - 1)] * 2 if times else []


@pytest.mark.parametrize("kind", ["text", "binary", "items", "fields", "names", "doubled"])
def test_an_oversized_line_keeps_its_small_fields(log: Log, kind: str) -> None:
    fillers: dict[str, Callable[[], Any]] = {
        "text": lambda: "😀" * 5_000_000,
        "binary": lambda: bytes(20_000_000),
        "items": lambda: [0] * 1_000_000,
        "fields": lambda: dict.fromkeys(range(100_000), "x" * 1000),
        "names": lambda: {"x" * 20_000_000: 1},
        "doubled": lambda: doubled(200),
    }
    log.info("line", extra={"a": fillers[kind](), "order": {"id": "o-1"}, "user": "ada"})
    [line] = log.stored()
    assert (line["message"], line["order"], line["user"]) == ("line", {"id": "o-1"}, "ada")
    assert line["truncated"] and line["a"] and isinstance(line["time"], datetime)


def test_a_large_line_below_the_limit_is_complete() -> None:
    fields = {"a": ["x" * 4_000_000, 1], "b": [2], "c": [3]}
    assert to_document(fields) == fields


def test_the_examples_of_the_module_print_their_output(db: blockdb.Database) -> None:
    for module in (blockdb.logging, blockdb.logging._values):
        failed, attempted = doctest.testmod(module, extraglobs={"db": db})
        assert attempted and not failed


class Hiding(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        return super().format(record).replace("sesame", "***")


def test_only_the_result_of_a_formatter_is_stored(log: Log) -> None:
    log.handler.setFormatter(Hiding())
    log.error("with %s", "sesame", exc_info=ValueError("sesame"), extra={"password": "sesame"})
    [line] = log.stored()
    assert (line["message"], line["level"]) == ("with ***\nValueError: ***", "ERROR")
    assert "sesame" not in repr(line)


def test_a_line_whose_formatter_fails_keeps_its_origin(log: Log) -> None:
    log.handler.setFormatter(Hiding("%(user)s %(message)s"))
    log.error("with sesame")
    [line] = log.stored()
    assert line["message"] == "the formatter of this line raised ValueError"
    assert line["source"]["file"] == __file__ and "sesame" not in repr(line)


@pytest.mark.parametrize("has_formatter", [False, True])
def test_the_fields_of_structlog_are_fields_of_the_document(log: Log, has_formatter: bool) -> None:
    structlog = pytest.importorskip("structlog")
    kind = structlog.stdlib.ProcessorFormatter
    if has_formatter:
        steps = [kind.remove_processors_meta, lambda _, __, it: {**it, "password": "***"}]
        log.handler.setFormatter(kind(processors=[*steps, structlog.processors.JSONRenderer()]))
    steps = [structlog.stdlib.add_log_level, kind.wrap_for_formatter]
    try:
        raise KeyError("o-1")
    except KeyError:
        structlog.wrap_logger(log, steps).error("failed", password="x", host="a", exc_info=True)
    [line] = log.stored()
    assert (line["message"], line["password"]) == ("failed", "***" if has_formatter else "x")
    assert "KeyError: 'o-1'" in line["exception"]["traceback"]
    assert [name for name in line if name.startswith("_")] == ["_host"]


def test_the_text_that_a_filter_gives_an_exception_replaces_it(log: Log) -> None:
    def hide(record: logging.LogRecord) -> bool:
        assert record.exc_info
        text = logging.Formatter().formatException(record.exc_info)
        record.exc_text = text.replace("hunter2", "***")
        return True

    log.handler.addFilter(hide)
    log.error("failed", exc_info=ValueError("password hunter2"))
    log.error("failed", exc_info=ValueError("no secret"))
    assert [line["exception"] for line in log.stored()] == [
        {"type": "ValueError", "traceback": "ValueError: password ***"},
        {"type": "ValueError", "message": "no secret"},
    ]
