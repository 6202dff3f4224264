package notes

import blockdb.Collection
import blockdb.Database
import blockdb.OnError
import blockdb.Place
import blockdb.Record
import blockdb.Timestamp
import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.toList
import kotlinx.serialization.Serializable
import java.time.Instant

@Serializable
data class Note(val text: String, val done: Boolean = false, val deletedAt: Timestamp? = null)

/** One change of a note, as the server keeps it. */
@Serializable
data class Change(val note: String, val revision: Long, val content: Note)

/** The notes of this device: all of them, with their history, whether or not there is a network. */
class Ledger private constructor(val db: Database, val notes: Collection, private val state: Collection) {
    suspend fun write(id: String, note: Note): Record = notes.put(id, note)

    suspend fun delete(id: String): Record = notes.update(id, Note("")) { it.copy(deletedAt = Instant.now()) }

    /** The notes for the screen, again after each change. */
    fun list(): Flow<List<Record>> = notes.live(sort = listOf("\$key"))

    /** Sends the changes that the server lacks. One that was sent before is refused as a duplicate. */
    suspend fun sync(server: Database): Long {
        val log = server.createCollection("changes", ifNotExists = true)
        val device = notes.describe().id
        var sent = 0L
        while (true) {
            val synced = state.get("synced")?.document?.get("seq") as Long? ?: 0
            val changes = notes.changes(after = Place(synced), limit = 100).toList()
            if (changes.isEmpty()) return sent
            // After a restore, new changes can reuse a `seq`. The timestamp keeps their keys unique.
            val items = changes.map { "$device/${it.seq}@${it.timestamp}" to Change(it.key, it.revision, it.decode()) }
            val result = log.insertMany(items, onError = OnError.SKIP)
            result.errors.find { it.code != "duplicate_key" }?.let { error("the server refused a change: ${it.detail}") }
            sent += result.inserted
            state.put("synced", mapOf("seq" to changes.last().seq))
        }
    }

    companion object {
        suspend fun open(folder: String, masterKey: String? = null): Ledger {
            val db = Database.open(folder, masterKey = masterKey)
            return Ledger(
                db,
                db.createCollection("notes", revisions = true, endedField = "deletedAt", ifNotExists = true),
                db.createCollection("state", revisions = true, ifNotExists = true),
            )
        }
    }
}
