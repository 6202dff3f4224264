// Builds the files in add-ons/evidence/pages, which are committed so that cargo needs neither Node nor
// a compiler for WebAssembly. `cargo xtask pages` and the parts `verifier` and `wasm` run this.
//
//   (no option)      fail if a committed page is out of date
//   --wasm FILE      also fail if the committed verifier differs from this newly compiled one
//   --write          write these files instead
//   --wasm-to FILE   also write the verifier without compression
//   --checker FILE   also write the complete checker

import { createHash } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { gunzipSync, gzipSync } from 'node:zlib'
import { buildSync } from 'esbuild'

/** The empty data block. `add-ons/evidence/src/reader/file.rs` finds it by these bytes. */
const DATA_BLOCK = '<script type="application/vnd.blockdb.evidence">\n</script>'

/** @type {(name: string) => string} */
const source = name => fileURLToPath(new URL(name, import.meta.url))
/** @type {(name: string) => string} */
const built = name => source(`../../../add-ons/evidence/pages/${name}`)
/** @type {(data: string | Buffer, encoding: 'hex' | 'base64') => string} */
const sha256 = (data, encoding) => createHash('sha256').update(data).digest(encoding)

/** @type {(text: string, mark: string, value: string) => string} */
function fill(text, mark, value) {
  const parts = text.split(mark)
  if (parts.length !== 2) throw new Error(`the page must contain ${mark} once`)
  return parts.join(value)
}

/**
 * Joins a file with its imports. Scripts stay readable, so that an auditor can review them.
 * @type {(name: string) => string}
 */
function bundle(name) {
  const options = { bundle: true, write: false, target: 'es2022', absWorkingDir: source('.') }
  return `\n${buildSync({ ...options, entryPoints: [name], minify: name.endsWith('.css') }).outputFiles[0].text}`
}

/**
 * A page with its style, its script, and a policy that allows only these two.
 * @type {(name: string) => string}
 */
function page(name) {
  const [style, script] = [bundle('page.css'), bundle(`${name}.ts`)]
  const policy = [
    "default-src 'none'",
    `script-src 'sha256-${sha256(script, 'base64')}' 'wasm-unsafe-eval'`,
    `style-src 'sha256-${sha256(style, 'base64')}'`,
    'img-src data:',
    "base-uri 'none'",
    "form-action 'none'",
    "require-trusted-types-for 'script'",
  ]
  let html = fill(readFileSync(source(`${name}.html`), 'utf8'), '{{policy}}', policy.join('; '))
  html = fill(html, '<!-- key -->', readFileSync(source('key.html'), 'utf8').trim())
  html = fill(html, '<!-- asked -->', readFileSync(source('asked.html'), 'utf8').trim())
  return fill(
    html,
    '<!-- style and script -->',
    `<style>${style}</style>\n<script>${script}</script>`,
  )
}

const text = { type: 'string' }
const options = { write: { type: 'boolean' }, wasm: text, 'wasm-to': text, checker: text }
const { values } = parseArgs({ options })

/** @type {(name: string, content: string) => void} */
function settle(name, content) {
  if (values.write) return writeFileSync(built(name), content)
  if (readFileSync(built(name), 'utf8') !== content) outOfDate(name)
}

/** @type {(name: string) => never} */
function outOfDate(name) {
  console.error(`add-ons/evidence/pages/${name} is out of date; run \`cargo xtask pages\``)
  process.exit(1)
}

// Versions of zlib compress differently, so the comparison uses the unpacked bytes.
const PACKED = 'verifier.wasm.gz'
const compiled = values.wasm && readFileSync(values.wasm)
if (compiled && !compiled.equals(gunzipSync(readFileSync(built(PACKED))))) {
  if (!values.write) outOfDate(PACKED)
  writeFileSync(built(PACKED), gzipSync(compiled, { level: 9 }))
}
const verifier = readFileSync(built(PACKED))
const complete = html => fill(html, '{{verifier}}', verifier.toString('base64'))

// Files with earlier pages stay in use, so the list of known pages only grows.
const evidence = fill(page('evidence'), '<!-- data -->', DATA_BLOCK)
const earlier = readFileSync(built('known-pages.txt'), 'utf8').match(/\w+/g) ?? []
const known = `${[...new Set([...earlier, sha256(complete(evidence), 'hex')])].join('\n')}\n`
const checker = fill(page('checker'), '{{known}}', known)
settle('evidence.html', evidence)
settle('known-pages.txt', known)
settle('checker.html', checker)

if (values['wasm-to']) writeFileSync(values['wasm-to'], gunzipSync(verifier))
if (values.checker) writeFileSync(values.checker, complete(checker))
