package blockdb

import kotlinx.coroutines.flow.toList
import kotlinx.coroutines.runBlocking
import kotlinx.serialization.ExperimentalSerializationApi
import kotlinx.serialization.SerialName
import kotlinx.serialization.Serializable
import kotlinx.serialization.json.JsonClassDiscriminator
import kotlinx.serialization.json.JsonNames
import kotlin.test.Test
import kotlin.test.assertContains
import kotlin.test.assertEquals
import kotlin.test.assertFailsWith

/** An object of a class is read back as it was written. */
class ClassesTest {
    @Serializable
    sealed interface Event

    @Serializable
    @SerialName("paid")
    data class Paid(val cents: Long) : Event

    @Serializable
    data class Refunded(val cents: Long) : Event

    @Serializable
    data object Cancelled : Event

    @OptIn(ExperimentalSerializationApi::class)
    @Serializable
    @JsonClassDiscriminator("shape")
    sealed class Shape

    @Serializable
    data class Circle(val type: String) : Shape()

    @Serializable
    data class Box<T>(val content: T)

    @Serializable
    data class Item(val name: String)

    @Serializable
    data class Task(val owner: Item, val items: List<Item>, val tags: Map<String, Long>, val done: Boolean = false)

    private fun test(body: suspend (Collection) -> Unit): Unit =
        runBlocking { Database.open(":memory:").use { body(it.createCollection("all", revisions = true)) } }

    @Test
    fun `members of a sealed type keep their kind`() = test { all ->
        val events = listOf(Paid(500), Refunded(500), Cancelled)
        all.insertMany(events)
        events.forEach { all.insert(it) }
        assertEquals(events + events, all.changes().toList().map { it.decode<Event>() })
        assertEquals(2, all.count(mapOf("type" to "paid")))
        assertEquals(Circle("round"), all.insert(Circle("round")).decode<Shape>())
        assertEquals(Box<Event>(Paid(1)), all.insert(mapOf("content" to Paid(1))).decode())
        assertEquals(Paid(1), all.insert(mapOf("cents" to 1)).decode<Paid>(), "as stored without the kind")
        all.update("p", Paid(1)) { it }
        assertEquals(Paid(2), all.update("p", Paid(1)) { Paid(it.cents + 1) }.decode<Event>())
        assertEquals(Cancelled, all.update<Event>("p", Paid(1)) { Cancelled }.decode<Event>())
    }

    @Test
    fun `update does not turn one member of a sealed type into another`() = test { all ->
        all.put("p", Refunded(500))
        val error = assertFailsWith<BlockDBException.InvalidArgument> { all.update("p", Paid(0)) { it } }
        assertContains(error.detail, "update<Event>")
        assertEquals(Refunded(500), all.get("p")?.decode<Event>())
    }

    @Serializable
    open class Vehicle(val wheels: Long)

    @Serializable
    class Truck(val tons: Long) : Vehicle(6)

    @Test
    fun `update writes the properties of a subclass`() = test { all ->
        all.put("v", Truck(7))
        assertEquals(8L, all.update("v", Vehicle(0)) { Truck(8) }.document["tons"])
    }

    @Serializable
    class Shelf(var items: List<Item>) {
        init {
            items = items.sortedBy { it.name }
        }
    }

    @Test
    fun `items keep their own unknown fields if the class sorts them`() = test { all ->
        val (a, b) = listOf("a", "b").map { mapOf("name" to it, "label" to it) }
        all.put("s", mapOf("items" to listOf(b, a)))
        assertEquals(listOf(b, a), all.update("s", Shelf(emptyList())) { it }.document["items"])
        assertFailsWith<BlockDBException.InvalidArgument> { all.update("s", Shelf(emptyList())) { Shelf(it.items.drop(1)) } }
    }

    @Serializable
    class Price(var unit: String, var value: Long) {
        init {
            if (unit == "euro") value *= 100
            unit = "cent"
        }
    }

    @Test
    fun `update refuses a change that the class would read back as another value`() = test { all ->
        all.put("p", mapOf("unit" to "euro", "value" to 2))
        val error = assertFailsWith<BlockDBException.InvalidArgument> { all.update("p", Price("cent", 0)) { Price("cent", 250) } }
        assertContains(error.detail, "converts")
        assertEquals(200, all.get("p")?.decode<Price>()?.value)
    }

    @Test
    fun `generic classes are written by their values`() = test { all ->
        val box: Box<List<Box<Event?>>> = Box(listOf(Box(Refunded(5)), Box(null)))
        assertEquals(box, all.insert(box).decode())
        assertEquals(Box(1.0), all.insert(Box(1.0)).decode())
    }

    @Test
    fun `update keeps the fields that the class lacks`() = test { all ->
        val (a, b) = listOf("a", "b").map { mapOf("name" to it, "size" to 1L) }
        all.put("t", mapOf("owner" to a, "items" to listOf(a, b), "tags" to mapOf("x" to 1), "color" to "red"))
        assertEquals(0, all.count(mapOf("done" to false)))
        assertEquals(1, all.count(mapOf("done" to mapOf("\$ne" to true))))
        val none = Task(Item(""), emptyList(), emptyMap())
        val changed = all.update("t", none) { Task(Item("b"), it.items.drop(1), emptyMap()) }
        val expected = mapOf("owner" to b, "items" to listOf(b), "tags" to emptyMap<String, Long>(), "color" to "red")
        assertEquals(expected + ("done" to false), changed.document)
        assertEquals(changed.document, all.blocking.update("t", none) { it }.document)
    }

    @Test
    fun `half of an emoji is refused with its cause`() = test { all ->
        val error = assertFailsWith<BlockDBException.InvalidArgument> { all.insert(Item("\uD83D")) }
        assertContains(error.detail, "surrogate")
    }

    @OptIn(ExperimentalSerializationApi::class)
    @Serializable
    data class Chapter(@JsonNames("heading") val title: String, @JsonNames("children") val parts: List<Chapter> = emptyList())

    @Test
    fun `update replaces a field whose property was renamed`() = test { all ->
        all.put("c", mapOf("heading" to "old", "children" to listOf(mapOf("heading" to "part", "page" to 7))))
        val changed = all.update("c", Chapter("")) { it.copy(title = "new") }
        assertEquals(Chapter("new", listOf(Chapter("part"))), changed.decode())
        val part = mapOf("title" to "part", "page" to 7L, "parts" to emptyList<Any>())
        assertEquals(mapOf("title" to "new", "parts" to listOf(part)), changed.document)
    }

    @Serializable
    @SerialName("published")
    data class Published(val books: Map<String, Chapter?>, val heading: String) : Event

    @Test
    fun `an old name counts only in the class that declares it`() = test { all ->
        all.put("e", mapOf("type" to "published", "heading" to "own", "books" to mapOf("heading" to mapOf("heading" to "old"))))
        val books = mapOf("heading" to mapOf("title" to "old", "parts" to emptyList<Any>()))
        assertEquals(mapOf("type" to "published", "heading" to "own", "books" to books), all.update<Event>("e", Cancelled) { it }.document)
    }

    @Test
    fun `an update that returns no document does not empty the record`() = test { all ->
        all.put("k", Item("a"))
        assertFailsWith<BlockDBException.InvalidArgument> { all.update("k") { } }
        assertEquals(Item("a"), all.get("k")?.decode())
    }

    @Serializable
    enum class Color {
        RED {
            override fun toString() = "red"
        },
    }

    @Test
    fun `an entry of an enum with a body can be in a filter`() = test { all ->
        all.insert(mapOf("color" to "RED"))
        assertEquals(1, all.count(mapOf("color" to Color.RED)))
    }
}
