// The hash of everything from which the verifier's WebAssembly is compiled. It shows whether the
// committed file is out of date, without compiling it.

import { createHash } from 'node:crypto'
import { readdirSync, readFileSync, statSync } from 'node:fs'

const root = new URL('../../../', import.meta.url)

/** The crate, and the modules that its `lib.rs` includes from other crates. */
const SOURCES = [
  'bindings/web',
  'core/src/document',
  'core/src/error.rs',
  'core/src/limits.rs',
  'core/src/proof',
  'core/src/text',
  'libs/evidence/src/reader',
  'libs/sha256',
]

/** @type {(path: string) => string} */
const read = path => readFileSync(new URL(path, root), 'utf8')

/** @type {(path: string) => string[]} */
function files(path) {
  if (/\/(tests|tests\.rs|benches)$/.test(path)) return []
  if (!statSync(new URL(path, root)).isDirectory()) return /\.(rs|toml)$/.test(path) ? [path] : []
  return readdirSync(new URL(path, root)).flatMap(name => files(`${path}/${name}`))
}

/**
 * The names and versions of the crates that `blockdb-web` depends on, according to `Cargo.lock`.
 * @returns {string[]}
 */
function dependencies() {
  const entries = read('Cargo.lock').split('[[package]]\n').slice(1)
  const crates = entries.map(entry => ({
    id: /^name = "(.*)"\nversion = "(.*)"/.exec(entry).slice(1).join(' '),
    uses: [...entry.matchAll(/^ "(.*)",$/gm)].map(([, name]) => name),
    isOurs: !entry.includes('\nsource = '),
  }))
  // An entry names a version only if the file has several.
  const named = name => crates.find(({ id }) => id === name || id.startsWith(`${name} `))
  const used = new Set([named('blockdb-web')])
  for (const { uses } of used) for (const name of uses) used.add(named(name))
  return [...used].filter(({ isOurs }) => !isOurs).map(({ id }) => id)
}

/** @returns {string} */
export function sourcesHash() {
  const included = [...read('bindings/web/src/lib.rs').matchAll(/#\[path = "[./]*(.*)"\]/g)]
  const unlisted = included.find(([, path]) => !SOURCES.some(it => path.startsWith(it)))
  if (unlisted) throw new Error(`${unlisted[1]} is not hashed; add it to SOURCES in sources.mjs`)
  const texts = SOURCES.flatMap(files)
    .sort()
    .map(path => [path, read(path)])
  return createHash('sha256')
    .update(JSON.stringify([texts, dependencies().sort()]))
    .digest('hex')
}
