package blockdb

import java.time.Instant

/**
 * A position in a collection's log: a sequence number, a time, or a string. Everything committed until the time
 * precedes the position. The string is the `cursor` of an item of a feed, or number and time of a record
 * (`17@2026-01-31T12:00:00.000000Z`). It also identifies the log: with another log, it is rejected with
 * `precondition_failed`. A plain number may refer to another record after a restore.
 */
class Place(internal val word: String) {
    constructor(seq: Long) : this(seq.toString())

    constructor(time: Instant) : this(wordOf(time))

    override fun toString(): String = word
}

/** Converts a name to the engine's notation, for example `sealIntervalMs` to `seal_interval_ms`. */
internal fun snakeCase(name: String): String = name.replace(Regex("[A-Z]")) { "_" + it.value.lowercase() }
