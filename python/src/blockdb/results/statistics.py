"""Statistics of databases and collections, and the state of their encryption."""

from blockdb.results.generated import (
    CollectionStats,
    DatabaseStats,
    EffortStats,
    EncryptionStatus,
    GrowthStats,
    IndexStats,
    OperationStats,
    Recovery,
    ScheduledBackups,
    TransactionStats,
)

__all__ = [
    "CollectionStats",
    "DatabaseStats",
    "EffortStats",
    "EncryptionStatus",
    "GrowthStats",
    "IndexStats",
    "OperationStats",
    "Recovery",
    "ScheduledBackups",
    "TransactionStats",
]
