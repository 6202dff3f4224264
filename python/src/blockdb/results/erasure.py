"""The results of erasures, legal holds, and records that expire."""

from dataclasses import dataclass

from blockdb.results.generated import (
    BackupDelivery,
    DueRecords,
    ErasedFrom,
    EraseResult,
    ErasureEntry,
    ExpiryReport,
    HoldInfo,
    SubjectExport,
    SubjectRecord,
    SubjectReportFields,
)

__all__ = [
    "BackupDelivery",
    "DueRecords",
    "EraseResult",
    "ErasedFrom",
    "ErasureEntry",
    "ExpiryReport",
    "HoldInfo",
    "SubjectExport",
    "SubjectRecord",
    "SubjectReport",
]


@dataclass(frozen=True, slots=True, kw_only=True)
class SubjectReport(SubjectReportFields):
    """The report of erasing all records about a person. It does not name the person."""

    @property
    def records(self) -> int:
        """Number of erased records in all collections."""
        return sum(each.records for found in self.collections for each in found.erasures)
