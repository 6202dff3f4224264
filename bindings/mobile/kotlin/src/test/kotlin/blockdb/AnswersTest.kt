package blockdb

import kotlinx.coroutines.flow.map
import kotlinx.coroutines.flow.toList
import kotlinx.coroutines.runBlocking
import java.math.BigDecimal
import java.time.Duration
import java.time.Instant
import kotlin.test.Test
import kotlin.test.assertEquals
import kotlin.test.assertFailsWith
import kotlin.test.assertTrue

/** The parts of answers that the scenarios cannot show: Kotlin's own types, long results and the options of the check. */
class AnswersTest {
    private val customer = mapOf("customer" to 17L)

    /** Runs [test] with a provable collection and the verifier key. */
    private fun withPayments(test: suspend (Collection, String) -> Unit): Unit = runBlocking {
        Database.open(":memory:").use { db ->
            val payments = db.createCollection("payments", provable = true)
            payments.createIndex("by_customer", listOf("customer"))
            payments.makeProvable("by_customer", sum = "amount")
            test(payments, db.verifierKey())
        }
    }

    @Test
    fun `a period file must be of the required period`() = withPayments { payments, key ->
        payments.insertMany(listOf(customer))
        val file = java.io.File.createTempFile("blockdb", ".period").apply { deleteOnExit() }.path
        assertEquals(1L, payments.provePeriod(file, since = "2020-01-01").records)
        assertEquals("proven", Database.checkPeriod(file, since = "2020-01-01", verifierKey = key).assessment?.standing)
        assertFailsWith<BlockDBException.Unverified> { Database.checkPeriod(file, since = "2019-01-01", verifierKey = key) }
    }

    @Test
    fun `sums are exact, and operands keep their types`() = withPayments { payments, key ->
        val amounts = listOf(BigDecimal("1e29"), BigDecimal("1e-30"))
        payments.insertMany(amounts.map { customer + ("amount" to it) })
        val sum = amounts.reduce(BigDecimal::add)
        val filter = mapOf("customer" to BigDecimal(17))
        assertEquals(VerifiedCount(2, sum), payments.countVerified(filter, sum = "amount"))
        assertEquals(VerifiedCount(2, null), payments.countVerified(filter))

        val answer = payments.proveFind(filter, sum = "amount")
        val checked = Database.checkAnswer(answer, key, filter = filter, sum = "amount")
        assertEquals(sum, checked.sum)
        assertTrue(Duration.between(checked.time, Instant.now()).abs() < Duration.ofHours(1))
        assertEquals(checked, Database.checkAnswer(answer, key, filter = checked.filter, totals = true))
    }

    @Test
    fun `a result of several pages is complete`() = withPayments { payments, key ->
        val keys = (1000..2100).map { "p-$it" }
        payments.insertMany(keys.map { it to customer })
        assertEquals(keys, payments.findVerified(customer).map { it.key }.toList())
        val checked = Database.checkAnswer(payments.proveFind(customer), key, filter = customer)
        assertEquals(keys, checked.records.map { it.key })
    }

    @Test
    fun `a verified query warns of a type that its filter cannot match`() = withPayments { payments, _ ->
        payments.insertMany(List(1100) { customer } + mapOf("customer" to true))
        val warnings = warningsOf { assertEquals(1100, payments.findVerified(customer).toList().size) }
        assertTrue("also has values of the type boolean" in warnings, warnings)
    }

    @Test
    fun `an answer of another form does not pass for records`() = withPayments { payments, key ->
        payments.insert(customer, key = "p-1")
        val totals = payments.proveFind(customer, totals = true)
        assertEquals("totals", Database.checkAnswer(totals, key).form)
        assertFailsWith<BlockDBException.IntegrityViolation> { Database.checkAnswer(totals, key, filter = customer) }
        assertFailsWith<BlockDBException.InvalidArgument> {
            Database.checkAnswer(totals, key, history = true, totals = true)
        }

        val history = payments.proveFind(mapOf("\$key" to "p-1"), history = true)
        assertEquals(1, Database.checkAnswer(history, key, key = "p-1", history = true).count)
        assertFailsWith<BlockDBException.IntegrityViolation> { Database.checkAnswer(history, key, key = "p-1") }
    }

    @Test
    fun `an auditor needs audits with the statement`() = withPayments { payments, key ->
        payments.insert(customer)
        val answer = payments.proveFind(customer)
        val auditor = key.lines().first()
        assertFailsWith<BlockDBException.InvalidArgument> { Database.checkAnswer(answer, key, auditor = auditor) }
        assertFailsWith<BlockDBException.InvalidArgument> { Database.checkAnswer(answer, key, audits = "") }
        assertFailsWith<BlockDBException.Unverified> { Database.checkAnswer(answer, key, auditor = auditor, audits = "") }
    }
}
