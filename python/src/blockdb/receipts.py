"""Checks receipts and answers offline, without a database. The sender need not be trusted."""

import os
import warnings
from collections.abc import Mapping
from datetime import datetime
from decimal import Decimal
from typing import Any

from blockdb import _native
lazy from blockdb import results


class ProofWarning(UserWarning):
    """A check has succeeded, but something is not proven, such as the signature of a witness."""

    __module__ = "blockdb"


def check(
    receipt: bytes | str,
    *,
    verifier_key: str | os.PathLike[str] | None = None,
    since: str | None = None,
    origin: str | None = None,
    key: str | None = None,
    witnesses: int = 0,
    timestamp_authority: str | os.PathLike[str] | None = None,
    collection: str | None = None,
) -> results.Checked:
    """Checks a receipt against trusted keys, and returns the verified content.

    `verifier_key` contains the keys of the operator, as a line or a file; the default is
    `BLOCKDB_VERIFIER_KEY`. `since` is a stored checkpoint: the receipt must prove that the log only
    grew since then. `collection`, `origin` and `key` are the required collection, log and key, and
    `witnesses` is the minimum number of cosignatures. The file of the keys can require witnesses
    and checkpoints too. If it names a witness that has not signed, without requiring it, there is
    a `ProofWarning`.

    `timestamp_authority` is a PEM file with the certificate of a time-stamping authority. The
    receipt must then have a time stamp of this authority, and `existed_before` has its time.
    Without any time stamp the error is `Unverified`, and with an invalid one `IntegrityViolation`.

    >>> line = db.verifier_key()
    >>> checked = blockdb.check(events.prove("e-1"), verifier_key=line)
    >>> checked.collection, checked.record.key, checked.body_matches
    ('events', 'e-1', True)
    >>> blockdb.check(events.prove("e-1")[:-1], verifier_key=line)
    Traceback (most recent call last):
        ...
    blockdb.IntegrityViolation: ...
    """
    trusted = _trusted(verifier_key)
    data = receipt.encode() if isinstance(receipt, str) else receipt
    of_log = (trusted, since, origin, key, witnesses)
    fields = _native.check(data, *of_log, timestamp_authority, collection)
    assessment = _assessed(fields.pop("assessment"))
    return results.Checked(**fields, assessment=assessment)


def check_answer(
    answer: bytes,
    *,
    verifier_key: str | os.PathLike[str] | None = None,
    since: str | None = None,
    origin: str | None = None,
    key: str | None = None,
    witnesses: int = 0,
    filter: Mapping[str, Any] | None = None,
    history: bool = False,
    totals: bool = False,
    sum: str | None = None,
    as_of_seq: int | None = None,
    auditor: str | None = None,
    audits: str | None = None,
    collection: str | None = None,
    complete_until: datetime | str | None = None,
) -> results.CheckedAnswer:
    """Checks an answer of `Collection.prove_find`, and returns the verified content.

    The arguments up to `witnesses` are those of `check`. With `filter` or `key`, it must answer
    exactly the question that `history`, `totals`, `sum` and `as_of_seq` describe. An invalid
    answer, or the answer to another question, raises `IntegrityViolation`.

    The answer must be of `collection`, and complete up to the time `complete_until`.

    `auditor` is the line with the public key of a monitor, and `audits` the text of its file
    `audits`. The monitor must then have signed the statement of the answer. `Unverified` means
    that something is missing: a signature, the last pages, or leaves of the checkpoint `since`.

    >>> _ = events.configure(provable=True)
    >>> answer = events.prove_find({"$key": "e-9"})
    >>> blockdb.check_answer(answer, verifier_key=db.verifier_key(), key="e-9").records
    []
    >>> blockdb.check_answer(answer, verifier_key=db.verifier_key(), key="e-1")
    Traceback (most recent call last):
        ...
    blockdb.IntegrityViolation: it is for another query than the expected one: ...
    """
    of_log = (_trusted(verifier_key), since, origin, key, witnesses)
    question = (filter, history, totals, sum, as_of_seq)
    until = complete_until.isoformat() if isinstance(complete_until, datetime) else complete_until
    fields = _native.check_answer(answer, *of_log, *question, auditor, audits, collection, until)
    fields["sum"] = None if fields["sum"] is None else Decimal(fields["sum"])
    erased = results.read(list[results.ErasedRevision], fields.pop("erased_revisions"))
    assessment = _assessed(fields.pop("assessment"))
    return results.CheckedAnswer(**fields, erased_revisions=erased, assessment=assessment)


def _assessed(text: str) -> results.Assessment:
    """Reads an assessment, and gives its warnings to the caller of the check."""
    assessment = results.read(results.Assessment, text)
    for requirement in assessment.requirements:
        if requirement.is_warning:
            warnings.warn(requirement.text, ProofWarning, stacklevel=3)
    return assessment


def _trusted(verifier_key: str | os.PathLike[str] | None) -> str | None:
    """Returns the given keys or their file, or else those of the environment."""
    if verifier_key is None:
        return os.environ.get("BLOCKDB_VERIFIER_KEY") or None
    return os.fspath(verifier_key)


def unpack(receipt: bytes) -> dict[str, bytes]:
    """Splits a receipt into files for third-party tools. Returns their contents by file name.

    >>> sorted(blockdb.unpack(events.prove("e-1")))
    ['body.bin', 'leaf.bin', 'proof.tlog-proof', 'salt.bin']
    """
    return _native.unpack(receipt)


def _verified(text: str) -> results.VerifyReport:
    """Reads the report of a verification, and gives its warnings to the caller of `verify`."""
    report = results.read(results.VerifyReport, text)
    for requirement in report.assessment.requirements if report.assessment else ():
        if requirement.is_warning:
            warnings.warn(requirement.text, ProofWarning, stacklevel=4)
    return report
