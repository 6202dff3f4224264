"""Clients that openapi-python-client generates from /openapi.json, and from that of a release."""

import json
import re
import subprocess
import sys
from collections.abc import Callable
from importlib import import_module
from io import BytesIO
from pathlib import Path
from textwrap import dedent
from typing import Any

import pytest
import requests
from conftest import KEYS
from proxied import ROOT

RELEASE = "3c9939c7"
OVERRIDES = dedent(
    (ROOT / "docs/reference/http.md").read_text().split("```yaml")[1].split("```")[0]
)


@pytest.fixture(scope="session", params=["current", "released"])
def generated(
    request: pytest.FixtureRequest, url: str, tmp_path_factory: pytest.TempPathFactory
) -> Path:
    """The folder of a generated package."""
    folder = tmp_path_factory.mktemp("openapi")
    if request.param == "current":
        document = requests.get(f"{url}/openapi.json").content
    else:
        show = ["git", "-c", "safe.directory=*", "show", f"{RELEASE}:server/openapi.json"]
        document = subprocess.run(show, cwd=ROOT, stdout=subprocess.PIPE).stdout
        if not document:
            pytest.skip(f"the released client needs commit {RELEASE} in the checkout")
    (folder / "openapi.json").write_bytes(document)
    # Formatting takes longer than the generation.
    (folder / "config.yml").write_text(
        "post_hooks: []" + (OVERRIDES if request.param == "current" else "")
    )
    command = [sys.executable, "-m", "openapi_python_client", "generate", "--meta", "none"]
    command += ["--path", "openapi.json", "--config", "config.yml"]
    command += ["--output-path", request.param]
    subprocess.run(command, cwd=folder, check=True, stdout=subprocess.DEVNULL)
    sys.path.append(str(folder))
    return folder / str(request.param)


@pytest.fixture
def call(url: str, generated: Path) -> Callable[..., Any]:
    """Calls an operation and returns the parsed answer."""
    client = import_module(generated.name).Client(base_url=url, raise_on_unexpected_status=True)

    def call(operation: str, *path: str, **parameters: Any) -> Any:
        module = import_module(f"{generated.name}.api.default.{operation}")
        return module.sync(*path, client=client, **parameters)

    return call


@pytest.fixture
def models(generated: Path) -> Any:
    return import_module(f"{generated.name}.models")


def test_every_operation_is_generated(generated: Path) -> None:
    document = json.loads((generated.parent / "openapi.json").read_text())
    names = {
        re.sub("([A-Z])", r"_\1", operation["operationId"]).lower()
        for path in document["paths"].values()
        for operation in path.values()
    }
    modules = {module.stem for module in (generated / "api" / "default").glob("[a-z]*.py")}
    assert modules == names


def test_records_are_written_and_found(
    call: Callable[..., Any], models: Any, collection: str
) -> None:
    name = f"{collection}.generated"
    created = call("create_collection", body=models.CreateCollectionBody(name=name))
    assert (created.name, created.settings.revisions) == (name, False)
    for number, key in enumerate(KEYS):
        new = models.NewRecord(models.Document.from_dict({"number": number}), key)
        made = call("insert_records", name, body=new)
        found = call("get_record", name, key)
        assert found == made
        assert (found.key, found.document["number"], found.revision) == (key, number, 1)

    above = models.Filter.from_dict({"number": {"$gte": 10}})
    if models.__name__ == "released.models":
        query = models.FindRecordsBody(filter_=above, sort="-number", limit=3)
    else:
        query = models.FindRecordsRequest(filter_=above, sort=["-number"], limit=3)
    page = call("find_records", name, body=query)
    assert [record.key for record in page.records] == KEYS[:-4:-1]
    query.cursor = page.next_cursor
    rest = call("find_records", name, body=query)
    assert [record.document["number"] for record in rest.records] == [10]
    assert call("count_records", name, body=models.CountRecordsBody()).count == len(KEYS)
    changes = call("get_changes", name, after=0)
    assert [record.key for record in changes.records] == KEYS


def test_an_insert_needs_no_options(call: Callable[..., Any], models: Any, collection: str) -> None:
    new = models.NewRecord(models.Document.from_dict({"number": 1}))
    assert call("insert_records", collection, body=new).document["number"] == 1


def test_an_error_is_parsed(call: Callable[..., Any], models: Any, collection: str) -> None:
    problem = call("get_record", collection, "absent")
    assert isinstance(problem, models.Problem)
    assert (problem.status, problem.code, problem.retryable) == (404, "not_found", False)


def test_a_put_expects_a_revision(call: Callable[..., Any], models: Any, collection: str) -> None:
    def put(cents: int, **headers: str) -> Any:
        body = models.Document.from_dict({"cents": cents})
        return call("put_record", collection, "a/b", body=body, **headers)

    assert put(1, if_none_match="*").revision == 1
    assert put(2, if_match='"1"').revision == 2
    assert put(3, if_match='"1"').code == "precondition_failed"
    assert call("get_record", collection, "a/b").document["cents"] == 2


@pytest.mark.parametrize("generated", ["current"], indirect=True)
def test_files_are_sent_and_received(
    call: Callable[..., Any], models: Any, collection: str
) -> None:
    file = import_module("current.types").File(BytesIO(b'{"key": "k-1", "document": {}}'))
    assert call("import_records", collection, body=file).inserted == 1
    for received in (
        call("scan_record_lines", collection),
        call("export_table", collection, body=models.ExportTableBody()),
        call("prove_record", collection, "k-1"),
    ):
        assert b"k-1" in received.payload.read()
