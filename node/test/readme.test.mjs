// Runs the example programs of the documentation in a folder in which the package is installed.

import assert from 'node:assert/strict'
import { execFile, spawnSync } from 'node:child_process'
import { mkdir, readFile, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import test from 'node:test'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { folder } from './support/after.mjs'

const path = name => fileURLToPath(new URL(name, import.meta.url))

/** Makes a folder in which the package and the libraries of the examples are installed. */
async function project(t) {
  const cwd = await folder(t)
  await mkdir(join(cwd, 'node_modules'))
  await symlink(path('..'), join(cwd, 'node_modules/blockdb'))
  for (const name of ['zod', 'pino', '@types']) {
    await symlink(path(`../node_modules/${name}`), join(cwd, 'node_modules', name))
  }
  return cwd
}

/** Runs the first program of a page that matches `pattern`. Returns its output. */
async function run(t, page, pattern) {
  const text = await readFile(path(`../../${page}`), 'utf8')
  return runProgram(t, text.match(pattern)[1])
}

async function runProgram(t, program) {
  const cwd = await project(t)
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
  const read = name => readFile(path(`../../${name}`), 'utf8')
  const unindented = text => text.replace(/^ +/gm, '')
  const sources = ['ledger.ts', 'app.ts'].map(name => read(`examples/express/src/${name}`))
  const application = unindented((await Promise.all(sources)).join(''))
  const parts = [...(await read('docs/guides/node.md')).matchAll(/^```ts\n(.*?)^```/gms)]
  assert.ok(parts.length > 0)
  for (const [, part] of parts) assert.ok(application.includes(unindented(part)), part)
})

/** The blocks of the released manual with this label. tests/manual/README.md has the rules. */
async function frozenBlocks(label) {
  const manual = await readFile(path('../../tests/manual/0.3.frozen'), 'utf8')
  const blocks = [...manual.matchAll(new RegExp(`^\`{3}${label}\n(.*?)^\`{3}`, 'gms'))]
  assert.ok(blocks.length > 0, label)
  return blocks.map(([, code]) => code)
}

test('the programs of the frozen manual run', async t => {
  for (const program of await frozenBlocks('js program')) await runProgram(t, program)
})

/** The names that a fragment takes from the text around it. */
const FRAGMENT_CONTEXT = `
  declare const events: import('blockdb').Collection, payments: typeof events
  declare const accounts: import('blockdb').Collection<{ email: string }>
  declare const receipt: Uint8Array, answer: Uint8Array, totals: Uint8Array, verifierKey: string
  declare const payment: { cents: number }, job: { id: string }, queue: any
  declare let saved: string | undefined
`

test('the fragments of the frozen manual fit the types of the packages', async t => {
  const cwd = await project(t)
  // The last one shows that the compiler sees the types.
  const fragments = [...(await frozenBlocks('js')), 'events.find({}, { missingOption: 1 })']
  for (const [number, fragment] of fragments.entries()) {
    await writeFile(join(cwd, `${number}.mts`), FRAGMENT_CONTEXT + fragment.replaceAll('…', ''))
  }
  const compilerOptions = {
    module: 'preserve',
    target: 'esnext',
    types: ['node'],
    noEmit: true,
    // JavaScript has no checks for null, and no type for a caught error.
    strict: false,
    paths: { '@blockdb/verifier': [path('../verifier/src/exports.ts')] },
  }
  await writeFile(join(cwd, 'tsconfig.json'), JSON.stringify({ compilerOptions }))
  const { stdout } = spawnSync(path('../node_modules/.bin/tsc'), { cwd, encoding: 'utf8' })
  const errors = stdout.match(/^\d+\.mts.*/gm) ?? []
  assert.ok(errors.length === 1 && stdout.includes('missingOption'), stdout)
})
