"""The package has a class for every error and a method for every operation of the engine."""

import inspect
import pickle
from pathlib import Path
from typing import Any

import pytest

import blockdb
from blockdb import _native, aio

# The Python class of an operation, if it differs from the catalogue's.
ELSEWHERE = {
    ("collection", "page"): "Find",
    ("collection", "explain"): "Find",
    ("transaction", "insert"): "TransactionCollection",
    ("transaction", "put"): "TransactionCollection",
    ("transaction", "get"): "TransactionCollection",
    ("transaction", "scan"): "TransactionCollection",
    ("transaction", "find"): "TransactionCollection",
    ("transaction", "count"): "TransactionCollection",
    ("transaction", "aggregate"): "TransactionCollection",
}


@pytest.mark.parametrize("package", [blockdb, aio])
def test_every_operation_is_offered(package: object) -> None:
    operations = _native.operations()
    assert len(operations) > 40
    for on, name in operations:
        kind = ELSEWHERE.get((on, name), on.capitalize())
        assert callable(getattr(getattr(package, kind), name, None)), f"{kind}.{name}"


# Valid values of the arguments that operations require. All others are texts.
REQUIRED: dict[str, object] = {
    **dict.fromkeys(["document", "filter", "schema"], {}),
    **dict.fromkeys(["id", "from_size", "to_size"], 1),
    **dict.fromkeys(["items", "operations"], ()),
}


def test_every_argument_of_every_operation_is_read(
    db: blockdb.Database, events: blockdb.Collection, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An argument that is ignored would accept any value, also one that no argument takes."""
    monkeypatch.chdir(folder)
    accepted, tried = [], 0
    for on, name in _native.operations():
        tx = db.begin()
        owners = {"Database": db, "Collection": events, "Find": events.find(), "Transaction": tx}
        owners["TransactionCollection"] = tx["events"]
        method = getattr(owners[ELSEWHERE.get((on, name), on.capitalize())], name)
        parameters = inspect.signature(method).parameters.values()
        required = [it for it in parameters if it.default is it.empty and it.kind != it.VAR_KEYWORD]
        for parameter in parameters:
            arguments: dict[str, Any] = {it.name: REQUIRED.get(it.name, "e-1") for it in required}
            tried += 1
            try:
                result = method(**{**arguments, parameter.name: object()})
                if isinstance(result, blockdb.Records):
                    result.first()
            except TypeError, ValueError:
                continue
            except blockdb.Error as error:
                result = error
            accepted.append(f"{on}.{name}({parameter.name}): {result!r}")
        tx.rollback()
    assert not accepted and tried > 150


def test_every_code_has_its_class() -> None:
    classes = {each.code: each for each in blockdb.Error.__subclasses__()}
    codes = _native.codes()
    assert set(classes) == {code for code, _ in codes}
    for code, retryable in codes:
        each = classes[code]
        assert each.retryable is retryable, code
        assert each.__name__.lower() == code.replace("_", "")
        assert getattr(blockdb, each.__name__) is each


def test_an_error_is_also_what_python_expects() -> None:
    assert issubclass(blockdb.NotFound, KeyError)
    assert issubclass(blockdb.InvalidArgument, ValueError)
    assert issubclass(blockdb.Timeout, TimeoutError)
    assert str(blockdb.NotFound("there is no key 'a'")) == "there is no key 'a'"


def test_an_error_can_be_sent_to_another_process() -> None:
    for each in blockdb.Error.__subclasses__():
        error = each("because", [("a.b", "type", "string")])
        again = pickle.loads(pickle.dumps(error))
        assert type(again) is each
        assert (again.detail, again.errors, str(again)) == (error.detail, error.errors, "because")
