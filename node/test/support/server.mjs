// Server processes for tests.

import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { reservePort } from './ports.mjs'

const built = fileURLToPath(new URL('../../../target/debug/blockdb', import.meta.url))

/** The path of the `blockdb` program: `BLOCKDB_COMMAND`, or else the one that cargo built. */
export const command = process.env.BLOCKDB_COMMAND ?? built

/** Runs the command on the database in `data`. Returns its standard output. */
export const run = (data, ...words) =>
  execFileSync(command, ['--db', data, ...words], {
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', 'pipe'],
  })

/**
 * Serves the database in `data` on a free port. With `certs`, a folder of certificates, it uses TLS and requires
 * tokens. A server that will be restarted needs a reserved `port`. `env` has further variables.
 */
export async function serve(data, certs, { port = 0, env } = {}) {
  if (!existsSync(command)) throw new Error(`there is no ${command}: cargo build -p blockdb-cli`)
  const secured = certs ? ['--certs', certs, '--auth'] : []
  const child = spawn(
    command,
    ['--db', data, 'serve', '--listen', `127.0.0.1:${port}`, ...secured],
    {
      env: { ...process.env, BLOCKDB_LOG_FORMAT: 'json', ...env },
      stdio: ['ignore', 'ignore', 'pipe'],
    },
  )
  const ended = once(child, 'exit')
  const stop = async () => {
    child.kill('SIGTERM')
    await ended
  }
  const log = []
  for await (const line of createInterface({ input: child.stderr })) {
    log.push(line)
    const address = line.startsWith('{') && JSON.parse(line).address
    if (address) {
      // Read the log continuously, because a full pipe would block the server.
      child.stderr.resume()
      return { url: `http${certs ? 's' : ''}://${address}`, stop, [Symbol.asyncDispose]: stop }
    }
  }
  throw new Error(`the server ended before it answered:\n${log.join('\n')}`)
}

/** The distances from its `--port` of the six ports that `blockdb dev` uses for three nodes. */
const DEV_CLUSTER_OFFSETS = [0, 1, 2, 10, 11, 12]

/**
 * Starts three nodes with their data in `folder`. `leader` is the process id of the leader. By default, the election
 * timeout is long, so that a busy machine causes no election.
 */
export async function cluster(folder, { electionMs = 2000 } = {}) {
  const port = await reservePort(DEV_CLUSTER_OFFSETS)
  const child = spawn(command, ['--db', folder, 'dev', '--port', `${port}`], {
    env: { ...process.env, BLOCKDB_CLUSTER_ELECTION_MS: `${electionMs}` },
    stdio: ['ignore', 'pipe', 'ignore'],
  })
  const ended = once(child, 'exit')
  const stop = async () => {
    child.kill('SIGTERM')
    await ended
  }
  const urls = [0, 1, 2].map(node => `http://127.0.0.1:${port + node}`).join()
  const processes = {}
  for await (const line of createInterface({ input: child.stdout })) {
    const started = line.match(/^node (\d) \| process (\d+)/)
    if (started) processes[started[1]] = Number(started[2])
    const leads = line.match(/^node (\d) \| .*this node leads/)
    if (leads) {
      child.stdout.resume()
      return { urls, leader: processes[leads[1]], stop }
    }
  }
  throw new Error('the cluster ended before it had a leader')
}
