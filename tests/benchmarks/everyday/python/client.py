"""Makes the calls from Python. `../clients.py` describes the input and the output."""

import asyncio
import inspect
import json
import sys
import time
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

import pydantic
from awaited import AwaitedBlockdb
from blocking import BlockingBlockdb
from peers import Postgres, Sqlite

SYSTEMS = {
    "blocking": BlockingBlockdb,
    "awaited": AwaitedBlockdb,
    "sqlite": Sqlite,
    "postgres": Postgres,
}


def read_time(fields: dict[str, Any]) -> object:
    return datetime.fromtimestamp(fields["$ms"] / 1000, UTC) if "$ms" in fields else fields


def to_json(value: object) -> object:
    if isinstance(value, pydantic.BaseModel):
        return value.model_dump()
    assert isinstance(value, datetime), value
    return {"$ms": round(value.timestamp() * 1000)}


async def call_all(call: Callable[[Any], Any], arguments: list[Any], is_timed: bool) -> object:
    """Returns the seconds of the calls, or their results. Timed calls keep no results."""
    is_awaited = inspect.iscoroutinefunction(call)
    results = []
    begun = time.perf_counter()
    for argument in arguments:
        result = await call(argument) if is_awaited else call(argument)
        if not is_timed:
            results.append(result)
    return time.perf_counter() - begun if is_timed else results


def main() -> None:
    setup = json.loads(input())
    # The calls run in the main thread, like those of most programs. BlockDB handles signals there.
    with asyncio.Runner() as runner:
        system = SYSTEMS[setup["system"]](setup["place"])
        runner.run(call_all(system.start, [None], False))
        print(json.dumps({"version": system.version, "calls": dir(system)}), flush=True)
        for line in sys.stdin:
            request = json.loads(line, object_hook=read_time)
            call = getattr(system, request["call"])
            answer = runner.run(call_all(call, request["arguments"], request["timed"]))
            print(json.dumps(answer, default=to_json), flush=True)
        runner.run(call_all(system.close, [None], False))


if __name__ == "__main__":
    main()
