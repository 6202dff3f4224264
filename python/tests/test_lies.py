"""The checks believe none of the files that a lying server with the signing key has handed out."""

import base64
import gzip
import json
import re

import pytest
from conftest import CHECKOUT

import blockdb

LINES = gzip.decompress((CHECKOUT / "tests/vectors/lies.jsonl.gz").read_bytes()).splitlines()
CASES = [case for case in map(json.loads, LINES) if case["kind"] != "evidence"]


def outcome(case: dict[str, str]) -> str:
    """`refusal`, `disclosure` if the result shows that a document is missing, or `success`."""
    file, keys = base64.b64decode(case["file"]), case["keys"]
    [origin] = re.findall(r"^\S+/payments$", keys, re.MULTILINE)
    try:
        if case["kind"] == "receipt":
            checked = blockdb.check(file, verifier_key=keys, origin=origin, key=case["key"])
            return "success" if checked.body_matches else "disclosure"
        answer = blockdb.check_answer(
            file,
            verifier_key=keys,
            origin=origin,
            filter={"customer": "ada"},
            auditor=case["auditor"],
            audits=case["audits"],
        )
    except blockdb.IntegrityViolation, blockdb.Unverified:
        return "refusal"
    return "disclosure" if answer.erased else "success"


@pytest.mark.parametrize("case", CASES, ids=lambda case: f"{case['lie']}-{case['kind']}")
def test_only_the_honest_server_is_believed(case: dict[str, str]) -> None:
    allowed = {case["demand"], "refusal"} if case["demand"] == "disclosure" else {case["demand"]}
    assert outcome(case) in allowed
