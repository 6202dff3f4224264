// A server behind a proxy that can stall, for tests of lost requests and responses.

import { once } from 'node:events'
import { connect as dial, createServer } from 'node:net'
import { join } from 'node:path'
import { connect } from 'blockdb'
import { after, folder } from './after.mjs'
import { serve } from './server.mjs'
import { NEVER_MS } from './waiting.mjs'

/**
 * Starts a server. `direct` is a client of it. `link(options)` returns another client `db` with a proxy of its own. Its
 * `stall('responses')` holds back the server's bytes, `stall('all')` those of both sides, and `resume` delivers them. After
 * `cut`, the proxy closes each connection until `resume`.
 */
export async function proxiedServer(t) {
  const server = await serve(join(await folder(t), 'data'))
  after(t, server.stop)
  const direct = await connect(server.url)
  after(t, () => direct.close())
  return { direct, link: options => link(t, Number(new URL(server.url).port), options) }
}

async function link(t, port, options = { timeoutMs: NEVER_MS }) {
  const sockets = new Set()
  let held = []
  let state = 'open'
  function forward(from, to, stalledIn) {
    sockets.add(from)
    from.on('data', bytes => {
      if (stalledIn.includes(state)) held.push(() => to.write(bytes))
      else to.write(bytes)
    })
    from.on('error', () => to.destroy()).on('close', () => to.destroy())
  }
  const proxy = createServer({ noDelay: true }, client => {
    if (state === 'cut') return client.destroy()
    const server = dial({ port, host: '127.0.0.1', noDelay: true })
    forward(client, server, ['all'])
    forward(server, client, ['all', 'responses'])
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  function cut() {
    state = 'cut'
    for (const socket of sockets) socket.destroy()
  }
  function resume() {
    state = 'open'
    for (const deliver of held) deliver()
    held = []
  }
  const db = await connect(`http://127.0.0.1:${proxy.address().port}`, options)
  after(t, async () => {
    resume()
    await db.close()
    cut()
    proxy.close()
  })
  return { db, cut, resume, stall: what => (state = what) }
}
