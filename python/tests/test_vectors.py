"""`blockdb.check` gives the expected verdict for every receipt in `tests/vectors`."""

import base64
import json

from conftest import CHECKOUT

import blockdb

VECTORS = CHECKOUT / "tests/vectors"


def test_every_receipt_has_the_verdict_that_is_written_with_it() -> None:
    keys = json.loads((VECTORS / "keys.json").read_text(encoding="utf-8"))
    valid = refused = 0
    for line in (VECTORS / "receipt.jsonl").read_text(encoding="utf-8").split("\n"):
        if not line:
            continue
        case = json.loads(line)
        receipt = case["json"] if "json" in case else base64.b64decode(case["receipt"])
        try:
            found = blockdb.check(
                receipt,
                verifier_key=keys[case["keys"]],
                since=case.get("since"),
                origin=case.get("origin"),
                key=case.get("key"),
                witnesses=case["witnesses_min"],
            )
        except blockdb.Error:
            assert not case["valid"], case["name"]
            refused += 1
            continue
        assert case["valid"], case["name"]
        expected = case["expect"]
        shown = {
            name: getattr(found, name)
            for name in (
                "block",
                "body_matches",
                "collection",
                "cose",
                "origin",
                "since",
                "size",
                "witnesses",
            )
        }
        record = found.record
        shown |= {"key": record.key, "seq": record.seq, "revision": record.revision}
        assert shown == {name: expected[name] for name in shown}, case["name"]
        valid += 1
    assert valid >= 50
    assert refused >= 500
