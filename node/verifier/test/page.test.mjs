// Runs the page in ../example with a document that contains HTML.

import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import test from 'node:test'

const read = file => readFile(new URL(file, import.meta.url), 'utf8')

test('a chosen file is checked, and its content is shown as text', async () => {
  const key = await read('values.key')
  const verifier = new URL('../dist/verifier.js', import.meta.url).href
  const program = (await read('../example/page.js'))
    .replace('PUT THE KEYS HERE', key)
    .replace('./verifier.js', verifier)

  // The page may set nothing but the text of its output.
  let shown
  const output = Object.freeze({
    set textContent(text) {
      shown(text)
    },
  })
  const listeners = {}
  const listen = (type, listener) => (listeners[type] = listener)
  const input = { addEventListener: listen }
  globalThis.document = { querySelector: name => (name === 'pre' ? output : input) }
  globalThis.addEventListener = listen
  await import(`data:text/javascript,${encodeURIComponent(program)}`)

  const show = (type, event) =>
    new Promise(resolve => {
      shown = resolve
      listeners[type]({ preventDefault() {}, ...event })
    })
  const receipt = await readFile(new URL('values.receipt', import.meta.url))
  const text = await show('drop', { dataTransfer: { files: [new Blob([receipt])] } })
  assert.match(text, /^Valid: revision 1 of c-1 in contracts\n2026-12-22T/)
  assert.match(text, /"title": "Contract <img src=x onerror=alert\(1\)>"/)
  assert.match(text, /\\u\{feff\}mark/)
  const other = await show('change', { target: { files: [new Blob(['{}'])] } })
  assert.match(other, /^Not valid: integrity_violation: /)
})
