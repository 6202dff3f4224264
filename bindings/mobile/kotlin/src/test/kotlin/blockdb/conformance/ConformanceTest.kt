package blockdb

import kotlinx.coroutines.runBlocking
import org.junit.jupiter.api.DynamicTest
import org.junit.jupiter.api.DynamicTest.dynamicTest
import org.junit.jupiter.api.TestFactory
import java.nio.file.Path
import kotlin.test.assertEquals

/**
 * Runs every scenario on an embedded database, in memory and through a server, with suspending and with blocking calls.
 */
class ConformanceTest {
    @TestFactory
    fun `scenarios hold`(): List<DynamicTest> = Scenario.all().flatMap { scenario ->
        Way.entries.filterNot { it == Way.SERVER && scenario.onlyEmbedded }.flatMap { way ->
            listOf(false, true).map { blocks ->
                dynamicTest("${scenario.name}, $way, ${if (blocks) "blocking" else "suspending"}") {
                    temporary { folder -> play(scenario, folder, way, blocks) }
                }
            }
        }
    }

    private enum class Way { EMBEDDED, MEMORY, SERVER }

    private fun play(scenario: Scenario, folder: Path, way: Way, blocks: Boolean) = runBlocking {
        val (data, state) = "$folder/data" to "$folder/state"
        val key = Database.open(data).use { it.verifierKey() }
        val server = if (way == Way.SERVER) Server(folder) else null
        try {
            val db = when {
                way == Way.MEMORY -> Database.open(":memory:", state = state)
                server == null -> Database.open(data, verifierKey = key, state = state)
                else -> Database.connect(server.url, verifierKey = key, state = state)
            }
            db.use { play(scenario, if (blocks) it.blocking else it, it.verifierKey(), folder) }
        } finally {
            server?.close()
        }
    }

    private suspend fun play(scenario: Scenario, db: Any, key: String, folder: Path) {
        val module: Any = if (db is Database) Database else blockdb.sync.Database
        val play = Play(db, module, key, folder)
        for (command in scenario.commands) {
            assertEquals(command.expected.map(::read), play.answer(command), "${command.place}: ${command.operation}")
        }
    }

    private fun read(line: String): Any? =
        if (line.startsWith("! ")) line else comparable(fieldsOf("{\"value\":${line.drop(2)}}")["value"])
}
