"""The package has a class for every error and a method for every operation of the engine."""

from __future__ import annotations

import pickle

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
