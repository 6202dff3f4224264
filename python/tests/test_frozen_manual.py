"""The Python code of the released manual still works. tests/manual/README.md has the rules."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import CHECKOUT
from waiting import TIMEOUT

MANUAL = (CHECKOUT / "tests/manual/0.3.frozen").read_text(encoding="utf-8")

# The names that a fragment takes from the text around it.
FRAGMENT_CONTEXT = """import blockdb
db: blockdb.Database
events = orders = copy = people = db["events"]
"""


def blocks(label: str) -> list[str]:
    found = re.findall(rf"^```{label}\n(.*?)^```", MANUAL, re.M | re.S)
    assert found, label
    return found


def run_python(folder: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, *arguments]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=TIMEOUT)


@pytest.mark.parametrize("number", range(len(blocks("python program"))))
def test_a_program_runs(number: int, folder: Path) -> None:
    program = blocks("python program")[number]
    if "from mcp " in program:
        pytest.importorskip("mcp")
        shutil.copy(CHECKOUT / "python/examples/mcp_receipts.py", folder)
    result = run_python(folder, "-c", program)
    assert result.returncode == 0, program + result.stderr


def test_the_fixture_and_its_test_pass(folder: Path) -> None:
    (folder / "test_orders.py").write_text("".join(blocks("python pytest")), encoding="utf-8")
    printed = run_python(folder, "-m", "pytest", "-q", "-p", "no:cacheprovider", ".").stdout
    assert "1 passed" in printed, printed


def test_the_fragments_fit_the_types_of_the_package(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pytest.importorskip("mypy")
    # The last one shows that mypy sees the types.
    fragments = [*blocks("python"), "events.find({}, missing_option=1)"]
    for number, fragment in enumerate(fragments):
        (folder / f"fragment_{number}.py").write_text(FRAGMENT_CONTEXT + fragment, encoding="utf-8")
    monkeypatch.setenv("MYPYPATH", str(CHECKOUT / "python/src"))
    options = ["--no-site-packages", "--follow-imports=silent", f"--cache-dir={os.devnull}"]
    result = run_python(folder, "-m", "mypy", *options, "--disable-error-code=name-defined", ".")
    # Without site packages, mypy finds no other library.
    error = r'^fragment_(\d+)\S* error: (?!.*module named "(?!blockdb))'
    refused = {fragments[int(number)] for number in re.findall(error, result.stdout, re.M)}
    assert refused == {fragments[-1]}, result.stdout + result.stderr
