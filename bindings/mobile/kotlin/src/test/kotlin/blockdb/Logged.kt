package blockdb

import java.util.logging.Handler
import java.util.logging.LogRecord
import java.util.logging.Logger

/** Runs [act], and returns the text that the logger `blockdb` has got meanwhile. */
internal suspend fun warningsOf(act: suspend () -> Unit): String {
    val (logger, warnings) = Logger.getLogger("blockdb") to StringBuffer()
    val handler = object : Handler() {
        override fun publish(record: LogRecord) { warnings.append(record.message) }
        override fun flush() = Unit
        override fun close() = Unit
    }
    logger.addHandler(handler)
    try {
        act()
    } finally {
        logger.removeHandler(handler)
    }
    return warnings.toString()
}
