package notes

import blockdb.BlockDBException
import blockdb.Database
import kotlinx.coroutines.CoroutineStart
import kotlinx.coroutines.coroutineScope
import kotlinx.coroutines.flow.collectLatest
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.flow.flow
import kotlinx.coroutines.flow.produceIn
import kotlinx.coroutines.launch
import kotlinx.coroutines.runBlocking
import kotlinx.serialization.SerialName
import kotlinx.serialization.Serializable
import java.io.File
import java.nio.file.Files

/** An action of the user. Shrinking must not remove the names that distinguish its members. */
@Serializable
sealed interface Action

@Serializable
@SerialName("opened")
data class Opened(val note: String) : Action

/**
 * The notes app without a screen. The arguments are its folder and steps such as `write=milk`, as `bindings/mobile/life.sh` passes
 * them. Without arguments, it shows two notes of a temporary folder.
 */
fun main(arguments: Array<String>) = runBlocking {
    val temporary = if (arguments.isEmpty()) Files.createTempDirectory("notes").toFile() else null
    val app = App(arguments.firstOrNull() ?: "$temporary/data", System.getenv("NOTES_KEY"))
    for (step in if (temporary == null) arguments.drop(1) else listOf("write=milk", "write=call", "list")) {
        try {
            app.step(step.substringBefore("="), step.substringAfter("="))
        } catch (error: BlockDBException) {
            if (temporary != null) throw error
            println(error.code)
        }
    }
    app.close()
    temporary?.deleteRecursively()
    Unit
}

private class App(private val folder: String, private val masterKey: String?) {
    private var opened: Ledger? = null

    private suspend fun ledger(): Ledger = opened ?: Ledger.open(folder, masterKey).also { opened = it }

    suspend fun close() {
        opened?.db?.close()
        opened = null
    }

    suspend fun step(name: String, value: String) {
        when (name) {
            "write" -> ledger().write(value, Note(value))
            "list" -> println(ledger().list().first().joinToString(" ") { it.decode<Note>().text })
            "type" -> type(value)
            "delete" -> delete(value)
            "leave" -> leave(value)
            "count-now" -> println(ledger().notes.count(asOf = blockdb.Place(java.time.Instant.now().plusSeconds(60))))
            "sync" -> Database.connect(value).use { println(ledger().sync(it)) }
            "pack" -> {
                ledger().db.backup(value)
                File("$value.keys").writeText(ledger().db.signingKeys())
                File("$value.public").writeText(ledger().db.verifierKey())
            }
            "unpack" -> Database.restore(value, folder, masterKey = masterKey, signingKeys = File("$value.keys").readText())
            "repair" -> Database.repair(folder, masterKey = masterKey)
            "prove" -> println(Database.check(ledger().notes.prove("milk"), "$value.public").record.key)
            "act" -> println(ledger().db.collection().insert(Opened(value)).decode<Action>() == Opened(value))
            else -> error("unknown step $name")
        }
    }

    /** Saves a text field after each letter. A new letter cancels the write of the last one. */
    private suspend fun type(text: String) {
        val ledger = ledger()
        flow { for (length in 1..text.length) emit(text.take(length)) }.collectLatest { ledger.write(text, Note(it)) }
    }

    /** Deletes a note while the list is on the screen. */
    private suspend fun delete(id: String) = coroutineScope {
        val screen = ledger().list().produceIn(this)
        val before = screen.receive()
        ledger().delete(id)
        println(before.size - screen.receive().size)
        screen.cancel()
    }

    /** The user leaves the app while it writes a note and shows the list. */
    private suspend fun leave(id: String) = coroutineScope {
        val ledger = ledger()
        launch { ledger.list().collect {} }
        launch(start = CoroutineStart.UNDISPATCHED) { ledger.write(id, Note(id)) }
        close()
    }
}
