// Runs the command and Chromium for the tests of the pages. `cargo xtask test --only verifier` sets
// BLOCKDB_COMMAND and CHROMIUM.

import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'
import axe from 'axe-core'
import { chromium } from 'playwright-core'

const { BLOCKDB_COMMAND, CHROMIUM } = process.env
assert.ok(BLOCKDB_COMMAND && CHROMIUM, 'set BLOCKDB_COMMAND and CHROMIUM to the paths of both')

const folder = mkdtempSync(join(tmpdir(), 'blockdb-pages-'))
const browser = await chromium.launch({ executablePath: CHROMIUM })

export async function close() {
  await browser.close()
  rmSync(folder, { recursive: true })
}

/** The path of a file in the folder of the tests. */
export const path = name => join(folder, name)
export const read = name => readFileSync(path(name), 'utf8')

export function write(name, content) {
  writeFileSync(path(name), content)
  return name
}

/** Runs the command in the folder of the tests. */
export const attempt = (...args) =>
  spawnSync(BLOCKDB_COMMAND, args, { cwd: folder, encoding: 'utf8' })

/** Like `attempt` for a command that must succeed. Returns its output. */
export function blockdb(...args) {
  const { status, stdout, stderr } = attempt(...args)
  assert.equal(status, 0, stderr)
  return stdout
}

const build = fileURLToPath(new URL('../build.mjs', import.meta.url))
execFileSync(process.execPath, [build, '--checker', path('checker.html')])

/** Changes the lines of an evidence file as a forger would, with a new checksum. */
export function forged(html, change) {
  return html.replace(/^(blockdb\/evidence@\d\n[^<]*)\nsha256 \w+$/m, (_, block) => {
    const lines = `${change(block.split('\n')).join('\n')}\n`
    return `${lines}sha256 ${createHash('sha256').update(lines).digest('hex')}`
  })
}

// All tests use one tab, because a new one takes long.
const tab = await browser.newPage({ offline: true })
const faults = []
let address
tab.on('request', request => request.url() === address || faults.push(request.url()))
tab.on('console', message => message.type() === 'error' && faults.push(message.text()))
tab.on('pageerror', error => faults.push(error.message))
tab.on('dialog', dialog => faults.push(dialog.message()) && dialog.dismiss())

export async function open(page, name) {
  address = pathToFileURL(path(name)).href
  await page.goto(address)
}

/** Opens a file without a network, and calls `use`. Any request, dialog or error of the page fails the test. */
export async function withPage(name, use) {
  await open(tab, name)
  await use(tab)
  assert.deepEqual(faults.splice(0), [])
}

/** Waits for the running check, and returns the state of the page. */
export async function state(page) {
  const body = await page.waitForSelector('body[data-state]:not([data-state=checking])')
  return body.getAttribute('data-state')
}

/** Chooses a file in the field `file` or `key`, and returns the new state. */
export async function choose(page, field, name) {
  await page.setInputFiles(`#${field}-input`, path(name))
  return state(page)
}

/** Fails if axe-core has findings, or if the page is wider than a small phone. */
export async function assertAccessible(page) {
  await page.evaluate(axe.source)
  for (const [colorScheme, width] of [
    ['light', 1100],
    ['dark', 360],
  ]) {
    await page.emulateMedia({ colorScheme })
    await page.setViewportSize({ width, height: 800 })
    const { violations } = await page.evaluate('axe.run({ resultTypes: ["violations"] })')
    const findings = violations.map(({ id, nodes }) => `${id}: ${nodes[0].html}`)
    assert.deepEqual(findings, [], colorScheme)
    assert.ok((await page.evaluate('document.documentElement.scrollWidth')) <= width)
  }
}
