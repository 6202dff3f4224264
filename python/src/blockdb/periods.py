"""Period files: every revision and erasure of a period, with the proof that none is missing."""

import os
import warnings
from datetime import date

from blockdb import _native
from blockdb.receipts import ProofWarning
lazy from blockdb import results


def check_period(
    path: str | os.PathLike[str],
    *,
    since: date | str | None = None,
    until: date | str | None = None,
    time_zone: str | None = None,
    verifier_key: str | os.PathLike[str] | None = None,
    collection: str | None = None,
    export: str | os.PathLike[str] | None = None,
) -> results.PeriodReport:
    """Checks a file of `Collection.prove_period` offline. It can have any size.

    Require the period with the arguments that have made the file. `verifier_key` is as for
    `check`. The file `export` gets the proven records: JSON lines, or CSV or Parquet by its name.

    A file of another period or `collection`, or one that ends too early, raises `Unverified`. A
    changed one raises `IntegrityViolation`. An erasure or a restore gives a `ProofWarning`.
    """
    period = _period(since, until, time_zone, verifier_key)
    return _reported(_native.check_period(path, *period, collection, _text(export), awaited=False))


def _period(
    since: date | str | None,
    until: date | str | None,
    time_zone: str | None,
    verifier_key: str | os.PathLike[str] | None,
) -> tuple[str | None, str | None, str | None, str | None]:
    """Returns the arguments that both native calls have."""
    return _text(since), _text(until), time_zone, _text(verifier_key)


def _text(value: date | str | os.PathLike[str] | None) -> str | None:
    if isinstance(value, date):
        return value.isoformat()
    return os.fspath(value) if isinstance(value, os.PathLike) else value


def _reported(text: str, stacklevel: int = 3) -> results.PeriodReport:
    """Reads a report, and gives its warnings to the caller."""
    report = results.read(results.PeriodReport, text)
    for warning in report.warnings:
        warnings.warn(warning, ProofWarning, stacklevel=stacklevel)
    return report
