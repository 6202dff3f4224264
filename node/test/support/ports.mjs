// Loopback ports for servers that cannot choose their own. All other servers listen on port 0.
//
// A test cannot bind port 0, close the socket and use the port later, because the system can give the port to another
// socket in between. So reserved ports are below the range that the system assigns. To keep other tests away, the
// process holds the UDP port with the same number until it ends. `tests/support/src/ports.rs` follows the same rule.

import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { createServer } from 'node:net'

// Linux assigns ports from 32,768, and macOS and Windows from 49,152.
const PORT_MIN = 21_000
const PORT_COUNT = 11_000

/**
 * Reserves the ports at these distances from a base until the process ends, and returns the base. A reserved port
 * refuses connections until the test listens on it.
 */
export async function reservePort(offsets = [0]) {
  // Processes begin at different ports. So a port is rarely used again while clients of an earlier test still call it.
  const first = process.pid * 20
  for (let n = 0; n < PORT_COUNT; n++) {
    const base = PORT_MIN + ((first + n) % PORT_COUNT)
    if (await tryReserve(offsets.map(offset => base + offset))) return base
  }
  throw new Error(`none of the ${PORT_COUNT} ports from ${PORT_MIN} is free`)
}

async function tryReserve(ports) {
  const reservations = []
  try {
    for (const port of ports) {
      const reservation = createSocket('udp4').unref()
      reservations.push(reservation)
      await once(reservation.bind(port, '127.0.0.1'), 'listening')
      // A program that is not a test may listen there.
      const probe = createServer()
      await once(probe.listen(port, '127.0.0.1'), 'listening')
      await once(probe.close(), 'close')
    }
    return true
  } catch {
    for (const reservation of reservations) reservation.close()
    return false
  }
}
