// Runs the example programs of the documentation in a folder in which the package is installed.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { mkdir, readFile, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import test from 'node:test'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { folder } from './support/after.mjs'

/** Runs the first program of a page that matches `pattern`. Returns its output. */
async function run(t, page, pattern) {
  const text = await readFile(new URL(`../../${page}`, import.meta.url), 'utf8')
  const [, program] = text.match(pattern)
  const cwd = await folder(t)
  await mkdir(join(cwd, 'node_modules'))
  await symlink(fileURLToPath(new URL('..', import.meta.url)), join(cwd, 'node_modules/blockdb'))
  const zod = fileURLToPath(new URL('../node_modules/zod', import.meta.url))
  await symlink(zod, join(cwd, 'node_modules/zod'))
  await writeFile(join(cwd, 'start.mjs'), program)
  // Otherwise a test in the program would report to this one.
  const { NODE_TEST_CONTEXT: _, ...env } = process.env
  const { stdout } = await promisify(execFile)(process.execPath, ['start.mjs'], { cwd, env })
  return stdout
}

for (const page of ['node/README.md', 'docs/guides/node.md']) {
  test(`the example of ${page} runs as printed`, async t => {
    assert.match(await run(t, page, /^```js\n(.*?)^```/ms), /user: 'u1', amountCents: 1200/)
  })
}

test('the test in the guide passes', async t => {
  const printed = await run(t, 'docs/guides/node.md', /^```js\n(\/\/ orders\.test\.mjs\n.*?)^```/ms)
  assert.match(printed, /pass 1\n/)
})

test('the model with a date in the rules runs as printed', async t => {
  const page = 'docs/reference/package-rules.md'
  const printed = await run(t, page, /^```js\n(\/\/ visits\.mjs\n.*?)^```/ms)
  assert.match(printed, /^\d{4}-.*Z\n$/)
})

test('the TypeScript in the guide is taken from the application in Express', async () => {
  const read = path => readFile(new URL(`../../${path}`, import.meta.url), 'utf8')
  const unindented = text => text.replace(/^ +/gm, '')
  const sources = ['ledger.ts', 'app.ts'].map(name => read(`examples/express/src/${name}`))
  const application = unindented((await Promise.all(sources)).join(''))
  const parts = [...(await read('docs/guides/node.md')).matchAll(/^```ts\n(.*?)^```/gms)]
  assert.ok(parts.length > 0)
  for (const [, part] of parts) assert.ok(application.includes(unindented(part)), part)
})
