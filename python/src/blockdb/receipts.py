"""Checks receipts offline, without a database or a network. The sender need not be trusted."""

from __future__ import annotations

import os

from blockdb import _native, results


def check(
    receipt: bytes | str,
    *,
    verifier_key: str | os.PathLike[str] | None = None,
    since: str | None = None,
    origin: str | None = None,
    key: str | None = None,
    witnesses: int = 0,
    timestamp_authority: str | os.PathLike[str] | None = None,
) -> results.Checked:
    """Checks a receipt against trusted keys, and returns the verified content.

    `verifier_key` contains the keys of the operator, as a line or a file; the default is
    `BLOCKDB_VERIFIER_KEY`. `since` is a stored checkpoint: the receipt must prove that the log only
    grew since then. `origin` and `key` are the required log and key, and `witnesses` is the minimum
    number of cosignatures.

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
    if verifier_key is None:
        verifier_key = os.environ.get("BLOCKDB_VERIFIER_KEY") or None
    trusted = None if verifier_key is None else os.fspath(verifier_key)
    data = receipt.encode() if isinstance(receipt, str) else receipt
    fields = _native.check(data, trusted, since, origin, key, witnesses, timestamp_authority)
    return results.Checked(**fields)


def unpack(receipt: bytes) -> dict[str, bytes]:
    """Splits a receipt into files for third-party tools. Returns their contents by file name.

    >>> sorted(blockdb.unpack(events.prove("e-1")))
    ['body.bin', 'leaf.bin', 'proof.tlog-proof', 'salt.bin']
    """
    return _native.unpack(receipt)
