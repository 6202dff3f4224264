"""Runs the public JSON Schema Test Suite against a server: `run.py URL FOLDER`.

FOLDER is `tests/draft2020-12` in a copy of https://github.com/json-schema-org/JSON-Schema-Test-Suite
(MIT licence). The server needs an empty database, because each schema gets a collection.

The program prints the number of cases per outcome, and the reasons of refusals with their cases:

    passed   the server accepts or refuses the instance as the suite expects
    differs  the answer is not the expected one, and docs/guides/schema.md explains why
    refused  the server cannot use the schema, and docs/guides/schema.md explains why
    wrong    any other answer

It fails if a case is wrong.
"""

import http.client
import json
import pathlib
import re
import sys
import urllib.parse
from collections import Counter
from typing import Any

MANUAL = pathlib.Path(__file__).parents[2] / "docs/guides/schema.md"

# The sentence of the manual that explains why a case differs, by the description of the case.
DIFFERENCES = {
    "a float with zero fractional part is an integer": "1.0 is not an `integer`",
    "valid if optional overflow handling is implemented": "1.0 is not an `integer`",
    "no validation: invalid number, but it still validates": "whatever `$schema` names",
}

# The sentence of the manual that explains why some values of a supported keyword are refused.
REFUSED_VALUES = {
    "$id": "`$id` is refused below the root",
    "$ref": "**References** stay within the schema",
    "default": "A default must match its own schema",
    "enum": "`enum` needs at least one value",
    "pattern": "**Patterns** have the syntax of the Rust crate `regex`",
}

# Optional cases that cannot pass, because documents have no larger numbers than 64 bits, and most
# formats are annotations. The folder `optional/format` is left out for the same reason.
LEFT_OUT = {"bignum.json", "format-assertion.json"}

# Keywords whose value is a schema, an array of schemas, or a map from names to schemas.
SCHEMA = {"additionalProperties", "items", "not", "propertyNames"}
SCHEMAS = {"allOf", "anyOf", "oneOf", "prefixItems"}
NAMED_SCHEMAS = {"$defs", "definitions", "patternProperties", "properties"}

OUTCOMES = ("passed", "differs", "refused", "wrong")


class Manual:
    """The explanations in docs/guides/schema.md."""

    def __init__(self) -> None:
        text = MANUAL.read_text("utf-8")
        self.sentences = " ".join(text.split())
        others = next(part for part in text.split("\n\n") if part.startswith("**Other keywords**"))
        self.unsupported = set(re.findall("`([^`]+)`", others))

    def explains_refusal(self, reason: str) -> bool:
        sentence = REFUSED_VALUES.get(reason)
        return reason in self.unsupported or (sentence is not None and sentence in self.sentences)

    def explains_difference(self, case: str) -> bool:
        sentence = DIFFERENCES.get(case)
        return sentence is not None and sentence in self.sentences


class Server:
    """Creates collections and inserts documents."""

    def __init__(self, url: str) -> None:
        self.connection = http.client.HTTPConnection(urllib.parse.urlsplit(url).netloc)

    def post(self, path: str, body: Any) -> Any:
        """Returns the error, or None if the request succeeded."""
        headers = {"Content-Type": "application/json"}
        self.connection.request("POST", f"/v1/collections{path}", json.dumps(body), headers)
        response = self.connection.getresponse()
        answer = json.loads(response.read())
        return None if response.status == 201 else answer


def check(server: Server, manual: Manual, name: str, group: Any) -> Counter[str]:
    """Checks the instances of one schema. Counts the outcomes, and the reasons of refusals."""
    schema, cases = group["schema"], group["tests"]
    # A document is an object, so other instances are stored in a field.
    is_wrapped = not all(isinstance(case["data"], dict) for case in cases)
    error = server.post("", {"name": name, "schema": wrapped(schema) if is_wrapped else schema})
    if error:
        return refused(manual, group["description"], error, len(cases))
    counts: Counter[str] = Counter()
    for case in cases:
        title = f"{group['description']}: {case['description']}"
        document = {"v": case["data"]} if is_wrapped else case["data"]
        error = server.post(f"/{name}/records", {"document": document})
        if error and error["code"] != "schema_violation":
            counts += refused(manual, title, error, 1)
        elif case["valid"] == (error is None):
            counts["passed"] += 1
        elif manual.explains_difference(case["description"]):
            counts["differs"] += 1
        else:
            counts["wrong"] += 1
            print(f"WRONG: {title}: {error['detail'] if error else 'the instance was accepted'}")
    return counts


def refused(manual: Manual, title: str, error: Any, cases: int) -> Counter[str]:
    """Counts cases that the server could not check, once as an outcome and once for each reason."""
    reasons = {violation["rule"] for violation in error.get("errors", [])}
    if reasons and all(map(manual.explains_refusal, reasons)):
        return Counter(dict.fromkeys(["refused", *sorted(reasons)], cases))
    print(f"WRONG: {title}: docs/guides/schema.md does not explain this refusal: {error['detail']}")
    return Counter(wrong=cases)


def wrapped(schema: Any) -> Any:
    """The schema of objects whose field `v` matches `schema`."""
    schema = moved(schema)
    root = {}
    if isinstance(schema, dict):
        # These keywords are only allowed at the root, or only have a meaning there.
        root = {word: schema.pop(word) for word in ("$id", "$schema") if word in schema}
    return {**root, "type": "object", "properties": {"v": schema}, "required": ["v"]}


def moved(schema: Any) -> Any:
    """A copy of `schema` whose references are correct at `#/properties/v`."""
    if not isinstance(schema, dict):
        return schema
    copy = {}
    for word, value in schema.items():
        if word in SCHEMA:
            value = moved(value)
        elif word in SCHEMAS:
            value = [moved(each) for each in value]
        elif word in NAMED_SCHEMAS:
            value = {name: moved(each) for name, each in value.items()}
        elif word == "$ref" and re.match("#(/|$)", value):
            value = f"#/properties/v{value[1:]}"
        copy[word] = value
    return copy


def row(name: str, counts: Counter[str]) -> str:
    outcomes = " ".join(f"{counts[outcome]:>7}" for outcome in OUTCOMES)
    reasons = (f"{word} {n}" for word, n in counts.most_common() if word not in OUTCOMES)
    return f"{name:<40} {outcomes}  {', '.join(reasons)}".rstrip()


def main(url: str, folder: str) -> None:
    server, manual = Server(url), Manual()
    suite = pathlib.Path(folder)
    files = [*sorted(suite.glob("*.json")), *sorted(suite.glob("optional/*.json"))]
    print(f"{'file':<40} {' '.join(f'{outcome:>7}' for outcome in OUTCOMES)}  refused for")
    total: Counter[str] = Counter()
    for file in files:
        if file.name in LEFT_OUT:
            continue
        counts: Counter[str] = Counter()
        for index, group in enumerate(json.loads(file.read_text("utf-8"))):
            name = f"{file.parent.name}-{file.stem}-{index}"
            counts += check(server, manual, name, group)
        print(row(str(file.relative_to(suite)), counts), flush=True)
        total += counts
    print(row("all", total))
    if total["wrong"] or not total["passed"]:
        sys.exit("Some cases are wrong, or the folder has none.")


if __name__ == "__main__":
    main(*sys.argv[1:])
