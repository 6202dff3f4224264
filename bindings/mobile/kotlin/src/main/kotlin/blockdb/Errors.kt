package blockdb

import blockdb.ffi.InternalException
import blockdb.ffi.NativeFailure

/**
 * Base class of all errors, with one subclass per error code for use in `catch` and `when`.
 *
 * @property code the stable error code, the same in all interfaces, for example `duplicate_key`
 * @property reason the stable cause, where a code has several, for example `unique_value`; most errors have none
 * @property detail a message that describes the error and possible solutions
 * @property retryable whether it is safe to repeat the call, or the whole transaction, and the repeat can succeed. It is false if
 * the outcome is unknown and the write had no `requestId`, and for an `insertMany` that has stored items
 * @property errors the violated rules, if the error concerns a schema or a filter
 * @property outcomeUnknown whether a write was sent and got no definite answer, so that it may be stored
 * @property inserted the number of records that a failed `insertMany` is known to have stored
 * @property unknownItems the indexes of the items that an interrupted `insertMany` may have stored. Earlier items are stored or
 * skipped, and later ones are not stored. The range can be empty
 * @property cursor the position of a `watch` that has failed. Pass it as `after` to continue
 * @property commit the first commit, if a transaction fails with the reason `already_committed`. It is `null` after an erasure
 */
sealed class BlockDBException private constructor(
    val code: String,
    val detail: String,
    val retryable: Boolean,
    val errors: List<Violation>,
    val reason: String?,
    val outcomeUnknown: Boolean,
    val inserted: Long?,
    val unknownItems: LongRange?,
    val cursor: String?,
    val commit: CommitInfo?,
) : RuntimeException("$code: $detail") {
    private constructor(failure: NativeFailure.Failed) : this(
        failure.code,
        failure.detail,
        failure.retryable,
        failure.errors.map { Violation(it.path, it.rule, it.found) },
        failure.reason,
        failure.outcomeUnknown,
        failure.inserted,
        failure.unknownItems?.let { it.start until it.end },
        failure.cursor,
        failure.commit?.let { report<CommitInfo>(it) },
    )

    /** An argument is invalid; the detail contains its name. */
    class InvalidArgument internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** The call had no valid credentials. */
    class Unauthenticated internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** The user does not have the required permission. */
    class PermissionDenied internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** The database was opened read-only. */
    class ReadOnly internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** The record, block, index or database does not exist. */
    class NotFound internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** The collection does not exist. */
    class CollectionNotFound internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** The key already exists; records are never overwritten. With the reason `already_committed`, the `requestId` was committed. */
    class DuplicateKey internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** A collection with this name already exists. */
    class CollectionExists internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** A retention rule or a legal hold forbids the operation. */
    class Retained internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** A concurrent transaction changed data that this one read. */
    class Conflict internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** This transaction was rolled back to resolve a deadlock. */
    class Deadlock internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** A lock was not released in time. */
    class LockTimeout internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** The transaction exceeded its timeout. */
    class TransactionExpired internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** The record was erased; its position in the log and all proofs remain. */
    class Erased internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** The newest revision is not the expected one, or a cursor belongs to another log. */
    class PreconditionFailed internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** A limit is exceeded; the detail describes it. */
    class TooLarge internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** The document violates the collection's schema. */
    class SchemaViolation internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** The caller sends too much or reads too slowly; try again later. */
    class RateLimited internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** A proof, signature or hash chain is invalid. */
    class IntegrityViolation internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** Stored data is damaged; the detail contains file and offset. */
    class Corrupt internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** The disk failed. Reopen the database to recover all acknowledged writes. */
    class StorageFailed internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** A bug in the engine. */
    class Internal internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** The collection or this build does not support the operation. */
    class Unsupported internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** Another node is the leader. */
    class NotLeader internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** The operation is not possible at the moment. */
    class Unavailable internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** No response in time. It is unknown whether the operation took effect. */
    class Timeout internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** The disk is full. Reads still work, and writes continue when there is space again. */
    class StorageFull internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** Another process has the database open. */
    class Locked internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** The handle was closed. */
    class Closed internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    /** No verifier key is configured, so the result cannot be verified. */
    class Unverified internal constructor(failure: NativeFailure.Failed) : BlockDBException(failure)

    internal companion object {
        fun of(failure: NativeFailure.Failed): BlockDBException = when (failure.code) {
            "invalid_argument" -> InvalidArgument(failure)
            "unauthenticated" -> Unauthenticated(failure)
            "permission_denied" -> PermissionDenied(failure)
            "read_only" -> ReadOnly(failure)
            "not_found" -> NotFound(failure)
            "collection_not_found" -> CollectionNotFound(failure)
            "duplicate_key" -> DuplicateKey(failure)
            "collection_exists" -> CollectionExists(failure)
            "retained" -> Retained(failure)
            "conflict" -> Conflict(failure)
            "deadlock" -> Deadlock(failure)
            "lock_timeout" -> LockTimeout(failure)
            "transaction_expired" -> TransactionExpired(failure)
            "erased" -> Erased(failure)
            "precondition_failed" -> PreconditionFailed(failure)
            "too_large" -> TooLarge(failure)
            "schema_violation" -> SchemaViolation(failure)
            "rate_limited" -> RateLimited(failure)
            "integrity_violation" -> IntegrityViolation(failure)
            "corrupt" -> Corrupt(failure)
            "storage_failed" -> StorageFailed(failure)
            "unsupported" -> Unsupported(failure)
            "not_leader" -> NotLeader(failure)
            "unavailable" -> Unavailable(failure)
            "timeout" -> Timeout(failure)
            "storage_full" -> StorageFull(failure)
            "locked" -> Locked(failure)
            "closed" -> Closed(failure)
            "unverified" -> Unverified(failure)
            else -> Internal(failure)
        }

        /** Creates an error of this package. */
        fun of(code: String, detail: String, retryable: Boolean = false, outcomeUnknown: Boolean = false): BlockDBException =
            of(NativeFailure.Failed(code, detail, retryable, emptyList(), null, outcomeUnknown, null, null, null, null))

        /** Creates the error for an argument that was rejected before the native call. */
        fun invalid(detail: String) = of("invalid_argument", detail)
    }
}

/** Runs a native call, and converts its errors to [BlockDBException]. */
internal inline fun <T> crossing(call: () -> T): T =
    try {
        call()
    } catch (failure: NativeFailure.Failed) {
        throw BlockDBException.of(failure)
    } catch (unpaired: CharacterCodingException) {
        throw BlockDBException.invalid("a text has half of a surrogate pair, such as an emoji that was cut in two")
    } catch (panic: InternalException) {
        throw BlockDBException.of("internal", panic.message.orEmpty())
    }

/** [crossing] for a call that commits records. It can panic before or after the commit, so the outcome is then unknown. */
internal inline fun <T> committing(call: () -> T): T = crossing {
    try {
        call()
    } catch (panic: InternalException) {
        throw BlockDBException.of("internal", "${panic.message}; the write may be stored", outcomeUnknown = true)
    }
}
