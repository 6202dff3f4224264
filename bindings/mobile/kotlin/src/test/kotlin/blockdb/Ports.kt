// Loopback ports for servers that cannot choose their own. All other servers listen on port 0.
//
// A test cannot bind port 0, close the socket and use the port later, because the system can give the port to another
// socket in between. So reserved ports are below the range that the system assigns. To keep other tests away, the
// process holds the UDP port with the same number until it ends. `tests/support/src/ports.rs` follows the same rule.

package blockdb

import java.io.IOException
import java.net.DatagramSocket
import java.net.InetAddress
import java.net.ServerSocket
import java.util.concurrent.ConcurrentLinkedQueue

// Linux assigns ports from 32,768, and macOS and Windows from 49,152.
private const val PORT_MIN = 21_000
private const val PORT_COUNT = 11_000

/** The reservations of this process. */
private val reservedPorts = ConcurrentLinkedQueue<DatagramSocket>()

/** Reserves the ports at these distances from a base until the process ends, and returns the base. */
internal fun reservePorts(offsets: List<Int>): Int {
    // Processes begin at different ports. So a port is rarely used again while clients of an earlier test still call it.
    val first = (ProcessHandle.current().pid() * 20 % PORT_COUNT).toInt()
    for (n in 0 until PORT_COUNT) {
        val base = PORT_MIN + (first + n) % PORT_COUNT
        if (tryReserve(offsets.map { base + it })) return base
    }
    error("none of the $PORT_COUNT ports from $PORT_MIN is free")
}

private fun tryReserve(ports: List<Int>): Boolean {
    val loopback = InetAddress.getByName("127.0.0.1")
    val sockets = mutableListOf<DatagramSocket>()
    try {
        for (port in ports) {
            sockets.add(DatagramSocket(port, loopback))
            // A program that is not a test may listen there.
            ServerSocket(port, 1, loopback).close()
        }
    } catch (taken: IOException) {
        sockets.forEach { it.close() }
        return false
    }
    reservedPorts.addAll(sockets)
    return true
}
