"""A plugin for pytest that writes the results in the format of xtask/src/promises/results.rs."""

import json
from pathlib import Path

import pytest

# A test has up to three reports: for its setup, its call and its teardown.
RESULTS: dict[str, dict[str, str]] = {}


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--results", required=True, type=Path, help="the file for the results")


def pytest_collectreport(report: pytest.CollectReport) -> None:
    if not report.passed:
        record(report)


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    if report.when == "call" or not report.passed:
        record(report)


def record(report: pytest.CollectReport | pytest.TestReport) -> None:
    """Keeps the first failure of a test, or else its last report."""
    if RESULTS.get(report.nodeid, {}).get("outcome") == "failed":
        return
    # The report of a skipped test has its file, its line and its reason.
    message = report.longrepr[2] if isinstance(report.longrepr, tuple) else report.longreprtext
    RESULTS[report.nodeid] = {"name": report.nodeid, "outcome": report.outcome, "message": message}


def pytest_sessionfinish(session: pytest.Session) -> None:
    lines = [json.dumps(result) + "\n" for result in RESULTS.values()]
    session.config.getoption("--results").write_text("".join(lines), encoding="utf-8")
