"""Runs every example in the docstrings of the package."""

import doctest
import inspect
from pathlib import Path
from types import ModuleType

import pytest

import blockdb
from blockdb import collection, database, errors, opening, receipts, records, transaction, transfer

MODULES: list[ModuleType] = [
    blockdb,
    collection,
    database,
    errors,
    opening,
    receipts,
    records,
    transaction,
    transfer,
]


def examples() -> list[doctest.DocTest]:
    finder = doctest.DocTestFinder(exclude_empty=True)
    found = [test for module in MODULES for test in finder.find(module, module.__name__)]
    return [test for test in found if test.examples]


@pytest.mark.parametrize("example", examples(), ids=lambda example: example.name)
def test_an_example_prints_its_documented_output(
    example: doctest.DocTest,
    db: blockdb.Database,
    events: blockdb.Collection,
    folder: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.chdir(folder)
    example.globs = {"blockdb": blockdb, "db": db, "events": events}
    options = doctest.ELLIPSIS | doctest.NORMALIZE_WHITESPACE
    printed: list[str] = []
    doctest.DocTestRunner(optionflags=options, verbose=False).run(example, out=printed.append)
    assert not printed, "".join(printed)


def test_there_are_examples_and_all_that_is_public_is_documented() -> None:
    assert len(examples()) >= 25
    for name in blockdb.__all__:
        thing = getattr(blockdb, name)
        if inspect.isclass(thing) or inspect.isfunction(thing):
            assert thing.__doc__, name
