package blockdb.sync

import blockdb.Warning
import blockdb.crossing
import blockdb.ffi.NativeWarning
import blockdb.ffi.WarningSink
import blockdb.ffi.setTemporaryFolder
import blockdb.ffi.setWarningSink
import java.security.KeyStore
import java.util.Base64
import java.util.logging.Level
import java.util.logging.Logger
import javax.net.ssl.TrustManagerFactory
import javax.net.ssl.X509TrustManager

/*
 * Information that Android provides only to Java, and not to a native library.
 */

internal val isAndroid: Boolean = System.getProperty("java.vm.name") == "Dalvik"

/** Passes the warnings of the library and of this layer to the app. On Android, the logger writes to Logcat. */
internal object Warnings : WarningSink {
    @Volatile
    var handler: (Warning) -> Unit = { Logger.getLogger("blockdb").warning(it.message) }

    override fun warn(warning: NativeWarning) = send(Warning(warning))

    fun warn(message: String) = send(Warning(message))

    private fun send(warning: Warning) {
        // An exception that reaches the library causes a panic there.
        try {
            handler(warning)
        } catch (error: Throwable) {
            Logger.getLogger("blockdb").log(Level.WARNING, "the warning handler has failed for: ${warning.message}", error)
        }
    }
}

/** Gives the library the logger, and the temporary folder. On Android, this is the cache folder of the app. */
internal fun usePlatform() = crossing {
    setWarningSink(Warnings)
    System.getProperty("java.io.tmpdir")?.let { setTemporaryFolder(it) }
}

/** The certificate authorities of [store] as PEM. By default, these are the ones that the system trusts for this app. */
internal fun authorities(store: KeyStore? = null): String {
    val factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm()).apply { init(store) }
    val certificates = factory.trustManagers.filterIsInstance<X509TrustManager>().flatMap { it.acceptedIssuers.asList() }
    val lines = Base64.getMimeEncoder(64, "\n".toByteArray())
    return certificates.joinToString("") {
        "-----BEGIN CERTIFICATE-----\n${lines.encodeToString(it.encoded)}\n-----END CERTIFICATE-----\n"
    }
}
