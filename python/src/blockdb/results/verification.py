"""The results of proofs, verifications, backups, repairs and work on the archive."""

from dataclasses import dataclass, field
from datetime import datetime
from typing import Literal

from blockdb._native import Record
from blockdb.results.generated import (
    ArchiveReport,
    Assessment,
    BackupReport,
    ErasedBy,
    Fault,
    Interrupted,
    NotCompared,
    Removal,
    Requirement,
    UnusedObjects,
    VerifiedCollection,
    VerifyReportFields,
)

__all__ = [
    "AgainstReport",
    "AppliedErasures",
    "ArchiveReport",
    "Assessment",
    "BackupReport",
    "BackupState",
    "Checked",
    "ConsistencyProof",
    "Cosigned",
    "ErasedBy",
    "Fault",
    "Interrupted",
    "Lost",
    "NotCompared",
    "PeriodReport",
    "PublishedReport",
    "Removal",
    "RepairReport",
    "RepairedCollection",
    "Requirement",
    "RestoreReport",
    "RestoredCollection",
    "UnusedObjects",
    "VerifiedBackup",
    "VerifiedCollection",
    "VerifyReport",
    "WitnessFailure",
]


@dataclass(frozen=True, slots=True, kw_only=True)
class Checked:
    """The verified content of a receipt. A receipt never proves that a record is the newest."""

    collection: str
    """Compare it with the requested collection."""
    record: Record
    """Compare its key with the requested key."""
    size: int
    """Size of the signed checkpoint in leaves."""
    witnesses: int
    """Number of configured witnesses that cosigned the checkpoint."""
    body_matches: bool
    """Whether the receipt contains the document, and it matches the leaf."""
    origin: str
    """Origin of the log: `<name>/<database>/<collection>`."""
    cose: Literal["absent", "path_holds", "signed"]
    block: int | None
    since: Literal["same", "ahead", "behind"] | None
    """Position of the receipt's checkpoint relative to the caller's checkpoint."""
    replaces: str | None = None
    """Which earlier log of this name the log replaces, and whether it continues it, in words."""
    existed_before: datetime | None = None
    """The time that the time-stamping authority confirms. `None` if `check` got no authority."""
    assessment: Assessment | None = None
    """What is proven and what is not. A check always sets it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConsistencyProof:
    """A consistency proof between two sizes of a log (RFC 9162 section 2.1.4)."""

    held_size: int
    path: list[str]
    """The hashes in hexadecimal."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WitnessFailure:
    """Why a witness has not signed a checkpoint."""

    witness: str
    code: str
    detail: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Cosigned:
    """A checkpoint with the signatures of witnesses."""

    note: str
    """The checkpoint as a C2SP signed note."""
    witnesses: list[str]
    """The names of the witnesses that have signed it."""
    failures: list[WitnessFailure]
    """The other witnesses."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AgainstReport:
    """The log contains everything that a checkpoint from another place has signed."""

    origin: str
    """Origin of the log."""
    size: int
    """Number of leaves of the checkpoint."""
    log_size: int
    """Number of signed leaves of the log."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PublishedReport:
    """The logs contain all published checkpoints that were compared."""

    checkpoints: int
    """Number of published checkpoints that the logs contain."""
    logs: int
    """Number of logs with published checkpoints."""
    not_checked: list[str]
    """Sentences that describe what was not compared."""


@dataclass(frozen=True, slots=True, kw_only=True)
class VerifyReport(VerifyReportFields):
    """The result of a verification."""

    @property
    def is_clean(self) -> bool:
        """Whether no fault was found, and everything that the caller has asked for is proven.

        Without keys and files, the claim of a server is enough.
        """
        is_proven = self.assessment is None or self.assessment.standing in ("proven", "claimed")
        return not self.faults and self.not_compared is None and is_proven


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupState:
    """One state of the database in a backup."""

    time: datetime
    is_partial: bool
    """Whether it lacks the collections of some groups."""


@dataclass(frozen=True, slots=True, kw_only=True)
class VerifiedBackup:
    """The result of the verification of a backup."""

    place: str
    """The backup that was read: the given one, or its successor after `restore --replace`."""
    states: list[BackupState]
    """Its states, oldest first."""
    master_key: str | None
    """The id of the master key that it needs, if it is encrypted."""
    faults: list[Fault]
    """The first fault of each damaged file or object. Empty if the backup is intact."""
    not_marked: str | None
    """Why the damage could not be marked. The next backup repairs only marked damage."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoredCollection:
    """A restored collection."""

    name: str
    records: int
    blocks: int
    leaves: int
    root: str


@dataclass(frozen=True, slots=True, kw_only=True)
class AppliedErasures:
    """What a restore has done with the argument `erasures`."""

    records: int
    """Number of records whose documents were in the backup, and were not restored."""
    not_applied: list[str]
    """Sentences that describe which erasures were not applied, and why."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreReport:
    """The result of a restore."""

    collections: list[RestoredCollection]
    time: datetime
    """The time of the restored state."""
    erasures: AppliedErasures | None = None
    since: list[str] = field(default_factory=list)
    """Sentences about what is left out, and what was erased, purged or revoked since."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Lost:
    """Damaged leaves that a repair could not recover, and the known keys of their records."""

    first_seq: int
    leaves: int
    keys: list[str]
    file: str
    offset: int | None
    what: str


@dataclass(frozen=True, slots=True, kw_only=True)
class RepairedCollection:
    """A repaired collection."""

    name: str
    records: int
    indexes: int
    lost: list[Lost]
    corrected: int = 0
    """The number of wrong bytes in the ledger that were corrected."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RepairReport:
    """The result of a repair."""

    collections: list[RepairedCollection]


@dataclass(frozen=True, slots=True, kw_only=True)
class PeriodReport:
    """What a period file contains."""

    collection: str
    """The collection."""
    records: int
    """The number of revisions with a document."""
    erased: int
    """The number of erased ones."""
    time: datetime
    """The file is complete up to this time."""
    warnings: list[str]
    """What limits the file, such as an erasure or an early end."""
    assessment: Assessment | None
    """The verdict of a check. A file that was only made has none."""
