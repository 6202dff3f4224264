"""Runs the example programs of the documentation: its Python blocks that begin with an import."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import CHECKOUT

import blockdb

PAGES = [CHECKOUT / "README.md", CHECKOUT / "python/README.md", CHECKOUT / "docs/guides/python.md"]


def programs(page: Path) -> list[str]:
    text = page.read_text(encoding="utf-8")
    return re.findall(r"^```python\n(import .*?)^```", text, re.M | re.S)


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(CHECKOUT)))
def test_the_examples_run_as_printed(
    page: Path, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(folder)
    examples = programs(page)
    assert examples
    for example in examples:
        exec(compile(example, page, "exec"), {})
    with blockdb.open("./data") as db:
        assert db["events"].count() == len(examples), "each example inserts one record"


def test_the_tests_of_the_guide_run_as_printed(folder: Path) -> None:
    text = (CHECKOUT / "docs/guides/python.md").read_text(encoding="utf-8")
    files = re.findall(r"^```python\n# (\w+\.py)\n(.*?)^```", text, re.M | re.S)
    assert [name for name, _ in files] == ["conftest.py", "test_orders.py"]
    for name, program in files:
        (folder / name).write_text(program, encoding="utf-8")
    tests = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "."]
    printed = subprocess.run(tests, cwd=folder, capture_output=True, text=True, check=False).stdout
    assert "1 passed" in printed, printed


def test_the_calls_in_the_table_of_the_guide_are_type_checked() -> None:
    text = (CHECKOUT / "docs/guides/python.md").read_text(encoding="utf-8")
    table = text.split("| you want | you write |")[1].split("\n\n")[0]
    calls = re.findall(r"`((?:db|events|counters|people)[.\[][^`]*)`", table)
    checked = (CHECKOUT / "python/tests/typed_usage.py").read_text(encoding="utf-8")
    assert calls
    assert [call for call in calls if f"    {call}\n" not in checked] == []
