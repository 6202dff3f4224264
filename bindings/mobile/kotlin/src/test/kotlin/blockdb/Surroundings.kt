package blockdb

import kotlinx.serialization.json.Json
import kotlinx.serialization.json.JsonObject
import kotlinx.serialization.json.JsonPrimitive
import java.io.File
import java.nio.file.Files
import java.nio.file.Path
import kotlin.concurrent.thread

/** The root of the source tree, which has the scenarios and the test vectors. */
internal val sources: Path = generateSequence(Path.of("").toAbsolutePath(), Path::getParent)
    .first { Files.exists(it.resolve("tests/conformance")) }

/** Whether tests use their full counts and assert speed, which needs a quiet machine. */
internal val isFullRun: Boolean = System.getenv("BLOCKDB_FULL") != null

/** Runs [test] with a new folder in [parent], and deletes the folder afterwards. */
internal inline fun <T> temporary(parent: Path = Path.of(System.getProperty("java.io.tmpdir")), test: (Path) -> T): T {
    val folder = Files.createTempDirectory(parent, "blockdb-kotlin")
    try {
        return test(folder)
    } finally {
        folder.toFile().deleteRecursively()
    }
}

private val command: String = requireNotNull(System.getenv("BLOCKDB_COMMAND")) {
    "BLOCKDB_COMMAND names the command `blockdb`; `cargo build -p blockdb-cli` makes it"
}.also { require(File(it).canExecute()) { "$it is not a program" } }

/** Runs the command on the database [db] in [folder]. Returns its standard output. */
internal fun run(folder: Path, vararg words: String, db: String = "data"): String {
    val process = ProcessBuilder(command, "--db", db, *words).directory(folder.toFile())
        .redirectError(ProcessBuilder.Redirect.INHERIT).start()
    val printed = process.inputStream.bufferedReader().readText()
    check(process.waitFor() == 0) { "blockdb ${words.joinToString(" ")} failed" }
    return printed
}

/** A `blockdb serve` process. With [certs], a folder of certificates, it uses TLS and requires tokens. */
internal class Server(folder: Path, private val certs: Path? = null) : AutoCloseable {
    private val secured = certs?.let { listOf("--certs", "$it", "--auth") }.orEmpty()
    private val process: Process =
        ProcessBuilder(listOf(command, "--db", "data", "serve", "--listen", "127.0.0.1:0") + secured)
        .directory(folder.toFile())
        .redirectOutput(ProcessBuilder.Redirect.DISCARD)
        .apply { environment()["BLOCKDB_LOG_FORMAT"] = "json" }
        .start()

    /** The URL of the server. */
    val url: String

    init {
        val log = process.errorStream.bufferedReader()
        url = generateSequence(log::readLine).firstNotNullOf(::addressOf)
        // Read the log continuously, because a full pipe would block the server.
        thread(isDaemon = true) { runCatching { log.forEachLine { } } }
    }

    private fun addressOf(line: String): String? {
        val fields = runCatching { Json.parseToJsonElement(line) }.getOrNull() as? JsonObject
        val scheme = if (certs == null) "http" else "https"
        return (fields?.get("address") as? JsonPrimitive)?.let { "$scheme://${it.content}" }
    }

    /** Stops the process, so that its connections stay open and nothing is answered. */
    fun freeze() {
        check(ProcessBuilder("sh", "-c", "kill -STOP ${process.pid()}").start().waitFor() == 0)
    }

    override fun close() {
        process.destroyForcibly().waitFor()
    }
}

/** Three nodes on this machine, started by `blockdb dev`. By default, the election timeout is long, so that a busy machine causes no election. */
internal class Cluster(folder: Path, electionMs: Int = 2000) : AutoCloseable {
    /** The first of the six ports that the command uses. */
    private val port = reservePorts(listOf(0, 1, 2, 10, 11, 12))

    /** The URLs of all nodes, separated by commas. */
    val urls: String = (0..2).joinToString(",") { "http://127.0.0.1:${port + it}" }

    private val process: Process = ProcessBuilder(command, "--db", "cluster", "dev", "--port", "$port")
        .directory(folder.toFile())
        .redirectError(ProcessBuilder.Redirect.DISCARD)
        .apply { environment()["BLOCKDB_CLUSTER_ELECTION_MS"] = "$electionMs" }
        .start()

    /** The process of the leader. */
    val leader: ProcessHandle

    init {
        val lines = process.inputStream.bufferedReader()
        val processes = mutableMapOf<String, Long>()
        val node = generateSequence(lines::readLine).firstNotNullOf { line ->
            started.find(line)?.destructured?.let { (node, number) -> processes[node] = number.toLong() }
            leads.find(line)?.groupValues?.get(1)
        }
        leader = ProcessHandle.of(processes.getValue(node)).get()
        thread(isDaemon = true) { runCatching { lines.forEachLine { } } }
    }

    override fun close() {
        // `Process.destroy` would also close the pipe to which `dev` prints while its nodes end.
        process.toHandle().destroy()
        process.waitFor()
    }

    private companion object {
        val started = Regex("""^node (\d) \| process (\d+)""")
        val leads = Regex("""^node (\d) \| .*this node leads""")
    }
}
