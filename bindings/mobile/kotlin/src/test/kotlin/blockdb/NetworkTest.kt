package blockdb

import blockdb.sync.authorities
import kotlinx.coroutines.flow.map
import kotlinx.coroutines.flow.toList
import kotlinx.coroutines.runBlocking
import java.io.File
import java.nio.file.Files
import java.security.KeyStore
import java.security.cert.CertificateFactory
import kotlin.test.Test
import kotlin.test.assertContains
import kotlin.test.assertEquals
import kotlin.test.assertFailsWith

/** Servers with TLS and tokens, and clusters that lose their leader or have several groups. */
class NetworkTest {
    @Test
    fun `a server with TLS is used with a token and an authority`() = temporary { folder ->
        val (certs, token) = folder.resolve("certs") to folder.resolve("app.token")
        val ca = "$certs/ca.crt"
        run(folder, "certs", "$certs")
        run(folder, "create", "events")
        Files.writeString(token, run(folder, "token", "create", "app", "--role", "writer"))
        Server(folder, certs).use { server ->
            runBlocking {
                Database.connect(server.url, token = "$token", ca = ca).use { db ->
                    assertEquals("app", db.collection("events").insert(mapOf("n" to 1)).actor)
                    assertFailsWith<BlockDBException.PermissionDenied> { db.dropCollection("events") }
                }
                // On Android, the authorities of the system are passed in this form.
                val store = KeyStore.getInstance(KeyStore.getDefaultType()).apply { load(null) }
                val own = File(ca).inputStream().use(CertificateFactory.getInstance("X.509")::generateCertificate)
                store.setCertificateEntry("own", own)
                Database.connect(server.url, token = "$token", ca = authorities() + authorities(store)).close()
                assertFailsWith<BlockDBException.Unauthenticated> { Database.connect(server.url, ca = ca) }
                val unknown = assertFailsWith<BlockDBException.Unavailable> {
                    Database.connect(server.url, token = Files.readString(token))
                }
                assertContains("${unknown.message}", "BLOCKDB_CA")
            }
        }
    }

    @Test
    fun `writes continue when the leader is killed`() = temporary { folder ->
        Cluster(folder, electionMs = 500).use { cluster ->
            runBlocking {
                Database.connect(cluster.urls).use { db ->
                    val events = db.createCollection("events")
                    events.insert(mapOf("n" to 1), key = "before")
                    cluster.leader.destroyForcibly()
                    events.insert(mapOf("n" to 2), key = "after")
                    assertEquals(listOf("after", "before"), events.scan().map { it.key }.toList())
                }
            }
        }
    }

    @Test
    fun `a transaction spans the groups of a cluster`() = temporary { folder ->
        Cluster(folder).use { cluster ->
            run(folder, "cluster", "add-groups", "2", db = cluster.urls)
            run(folder, "create", "orders", "--group", "1", db = cluster.urls)
            run(folder, "create", "stock", "--group", "2", db = cluster.urls)
            runBlocking {
                Database.connect(cluster.urls).use { db ->
                    db.transaction { tx ->
                        tx.collection("orders").insert(mapOf("item" to "lamp"), key = "first")
                        tx.collection("stock").insert(mapOf("left" to 4), key = "lamp")
                    }
                    assertEquals(listOf("first"), db.collection("orders").scan().map { it.key }.toList())
                    assertEquals(listOf("lamp"), db.collection("stock").scan().map { it.key }.toList())
                }
            }
        }
    }
}
