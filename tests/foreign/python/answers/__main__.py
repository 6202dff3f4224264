"""Checks `answer.jsonl` and `map.jsonl`: `python tests/foreign/python/answers tests/vectors`.

The verifier and the audit in this folder follow `docs/internals/format/answer.md`, and share no
code with BlockDB. If they disagree with a vector, the page or one of the programs is wrong.
"""

import json
import sys
from base64 import b64decode
from collections.abc import Callable
from pathlib import Path
from typing import Any

from audit import audit
from check import Caller, check
from checkpoint import read_keys
from encoding import Refused
from log import read_leaf
from maps import DECIMALS
from question import Question

Vector = dict[str, Any]


def decimal_text(amount: int) -> str:
    whole, fraction = divmod(abs(amount), 10**DECIMALS)
    return f"{'-' if amount < 0 else ''}{whole}.{fraction:0{DECIMALS}}".rstrip("0").rstrip(".")


def judge_answer(vector: Vector) -> str | None:
    """Returns the disagreement with a vector of `answer.jsonl`, if there is one."""
    caller = Caller(
        read_keys(vector["keys"]),
        vector["witnesses_min"],
        vector["origin"],
        Question(b64decode(vector["filter"]), vector["form"], vector["as_of_seq"]),
        vector["sum"],
        vector["since"],
    )
    try:
        result = check(b64decode(vector["answer"]), caller)
    except Refused as fault:
        return f"refused a valid answer: {fault}" if vector["valid"] else None
    if not vector["valid"]:
        return "accepted an invalid answer"
    found = vars(result) | {"sum": None if result.sum is None else decimal_text(result.sum)}
    return None if found == vector["expect"] else f"found {found}, expected {vector['expect']}"


def judge_map(vector: Vector) -> str | None:
    """Returns the disagreement with a vector of `map.jsonl`, if there is one."""
    try:
        found = list(audit([read_leaf(list(map(b64decode, leaf))) for leaf in vector["leaves"]]))
    except Refused as fault:
        return f"refused the log: {fault}"
    if [verdict for verdict, _ in found] == vector["findings"]:
        return None
    return f"found {found}, expected {vector['findings']}"


def run(path: Path, judge: Callable[[Vector], str | None]) -> tuple[int, int]:
    """Prints each disagreement. Returns the numbers of vectors and of disagreements."""
    vectors = [json.loads(line) for line in path.read_bytes().splitlines()]
    if not vectors:
        sys.exit(f"{path} is empty")
    disagreements = 0
    for vector in vectors:
        try:
            fault = judge(vector)
        except NotImplementedError as feature:
            fault = f"this program does not support {feature}"
        if fault is not None:
            print(f"{path.name}: {vector['name']}: {fault}", file=sys.stderr)
            disagreements += 1
    return len(vectors), disagreements


def main() -> int:
    if len(sys.argv) != 2:
        sys.exit(f"usage: python {sys.argv[0]} FOLDER_OF_VECTORS")
    answers, wrong_answers = run(Path(sys.argv[1], "answer.jsonl"), judge_answer)
    logs, wrong_logs = run(Path(sys.argv[1], "map.jsonl"), judge_map)
    print(f"python: {answers} answers, {logs} logs, {wrong_answers + wrong_logs} disagreements")
    return 1 if wrong_answers or wrong_logs else 0


if __name__ == "__main__":
    sys.exit(main())
