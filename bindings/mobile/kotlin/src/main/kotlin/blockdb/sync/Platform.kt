package blockdb.sync

import blockdb.crossing
import blockdb.ffi.WarningSink
import blockdb.ffi.setTemporaryFolder
import blockdb.ffi.setWarningSink
import java.security.KeyStore
import java.util.Base64
import java.util.logging.Logger
import javax.net.ssl.TrustManagerFactory
import javax.net.ssl.X509TrustManager

/*
 * Information that Android provides only to Java, and not to a native library.
 */

internal val isAndroid: Boolean = System.getProperty("java.vm.name") == "Dalvik"

/** On Android, this logger writes to Logcat. */
internal object Warnings : WarningSink {
    override fun warn(message: String) = Logger.getLogger("blockdb").warning(message)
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
