package blockdb

import java.nio.file.Files
import java.nio.file.Path
import kotlin.io.path.extension
import kotlin.io.path.nameWithoutExtension

/** A scenario file of `tests/conformance`. The README there describes the format. */
internal class Scenario(val name: String, val onlyEmbedded: Boolean, val commands: List<Command>) {
    companion object {
        fun all(): List<Scenario> = Files.list(sources.resolve("tests/conformance")).use { files ->
            files.filter { it.extension == "scenario" }.sorted().map(::read).toList()
        }

        private fun read(file: Path): Scenario {
            val commands = mutableListOf<Command>()
            val lines = Files.readAllLines(file)
            lines.forEachIndexed { index, line ->
                when {
                    line.isEmpty() || line.startsWith("#") -> {}
                    line.startsWith("> ") || line.startsWith("! ") -> commands.last().expected += line
                    else -> commands += Command.parse("${file.nameWithoutExtension}:${index + 1}", line)
                }
            }
            return Scenario(file.nameWithoutExtension, "# only embedded" in lines, commands)
        }
    }
}

/** A command of the form `[VARIABLE =] TARGET.OPERATION [ARGUMENTS] [| FIELD,…]`, and its expected output. */
internal class Command(
    val place: String,
    val variable: String?,
    val target: String,
    val operation: String,
    val arguments: Map<String, Any?>,
    val fields: List<String>,
) {
    val expected = mutableListOf<String>()

    companion object {
        private val FORM = Regex("""(?:(\w+) = )?([\w.]+)\.(\w+)(?: (\{.*?}))?(?: \| ([\w.,#]+))?""")

        fun parse(place: String, line: String): Command {
            val (variable, target, operation, arguments, fields) =
                requireNotNull(FORM.matchEntire(line)) { "$place cannot be read: $line" }.destructured
            return Command(
                place,
                variable.ifEmpty { null },
                target,
                operation,
                fieldsOf(arguments.ifEmpty { "{}" }),
                fields.split(",").filter(String::isNotEmpty),
            )
        }
    }
}
