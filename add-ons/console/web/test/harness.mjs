// Starts the command and Chromium for the tests, the screenshot and the measurement.
//
// BLOCKDB_COMMAND names the program, and CHROMIUM the browser if it is not in PATH. With
// CONSOLE_PAGES, the browser gets the files of that folder instead of those in the program.

import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import axe from 'axe-core'
import { chromium } from 'playwright-core'
import { TIMEOUT_MS, waitUntil } from '../../../../node/test/support/waiting.mjs'

export const COMMAND =
  process.env.BLOCKDB_COMMAND ??
  fileURLToPath(new URL('../../../../target/debug/blockdb', import.meta.url))

/** The user's settings must not lead the command to another database. */
const env = Object.fromEntries(
  Object.entries(process.env).filter(([name]) => !/^BLOCKDB_(DB|TOKEN|CA|CONFIG)$/.test(name)),
)

const endings = []

/** Ends the browser and the servers, and deletes the folders. Call it in `after`. */
export async function finish() {
  while (endings.length > 0) await endings.pop()()
}

export function temporaryFolder() {
  const folder = mkdtempSync(join(tmpdir(), 'blockdb-console-'))
  endings.push(() => rmSync(folder, { recursive: true }))
  return folder
}

/** Runs the command, and returns its output. Throws if it fails. */
export function blockdb(...args) {
  return execFileSync(COMMAND, args, {
    env,
    encoding: 'utf8',
    stdio: 'pipe',
    maxBuffer: 1 << 26,
  }).trim()
}

/** Starts a command that prints an address, such as `ui --no-open`. Returns `{url, stop, output}`. */
export async function start(...args) {
  const child = spawn(COMMAND, args, { env })
  const closed = once(child, 'close')
  const stop = async () => {
    child.kill()
    await closed
  }
  endings.push(stop)
  let output = ''
  for (const stream of [child.stdout, child.stderr]) {
    stream.on('data', data => (output += data))
  }
  let hasEnded = false
  child.once('close', () => (hasEnded = true))
  const command = `blockdb ${args.join(' ')}`
  const address = await waitUntil(`${command} has printed an address`, () => {
    const found = /(?:ready address=|^http:\/\/)(127\.0\.0\.1:\S+)\s/m.exec(output)
    assert.ok(found || !hasEnded, `${command} has ended:\n${output}`)
    return found?.[1]
  })
  return { url: `http://${address}`, stop, output }
}

/**
 * Serves the database in `folder` on a free port. `call(method, path, body)` sends a request, with
 * the token `admin` if `options` has `--auth`. A body that is text is sent as it is.
 */
export async function serve(folder, ...options) {
  const server = await start('--db', folder, 'serve', '--listen', '127.0.0.1:0', ...options)
  const admin = options.includes('--auth')
    ? readFileSync(join(folder, 'global_metadata', 'admin.token'), 'utf8').trim()
    : undefined
  async function call(method, path, body, { token = admin, type = 'application/json' } = {}) {
    const response = await fetch(server.url + path, {
      method,
      headers: { 'content-type': type, ...(token && { authorization: `Bearer ${token}` }) },
      body: typeof body === 'string' ? body : JSON.stringify(body),
    })
    const text = await response.text()
    assert.ok(response.ok, `${method} ${path}: ${text}`)
    return text.startsWith('{') ? JSON.parse(text) : text
  }
  return { ...server, admin, call }
}

let launched

function browser() {
  launched ??= (async () => {
    const inPath = (process.env.PATH ?? '').split(delimiter).map(it => join(it, 'chromium'))
    const executablePath = process.env.CHROMIUM ?? inPath.find(existsSync)
    assert.ok(executablePath, 'there is no chromium in PATH; install it, or set CHROMIUM')
    const instance = await chromium.launch({ executablePath })
    endings.push(() => instance.close())
    return instance
  })()
  return launched
}

/**
 * Opens `url` in a new profile, and signs in if there is a `token`. `page.faults` lists script
 * errors, violations of the Content-Security-Policy, dialogs, and refused requests after the sign-in.
 */
export async function open(url, { token, ...options } = {}) {
  const viewport = { width: 1280, height: 860 }
  const context = await (await browser()).newContext({ viewport, ...options })
  context.setDefaultTimeout(TIMEOUT_MS)
  const pages = process.env.CONSOLE_PAGES
  if (pages) {
    await context.route(/\/console\/console\.(js|css)$/, route =>
      route.fulfill({ path: join(pages, route.request().url().split('/').pop()) }),
    )
  }
  const page = await context.newPage()
  page.faults = []
  page.on('pageerror', error => page.faults.push(error.message))
  page.on('dialog', dialog => {
    page.faults.push(`dialog: ${dialog.message()}`)
    dialog.dismiss()
  })
  page.on('console', message => {
    if (message.text().includes('Content Security Policy')) page.faults.push(message.text())
  })
  await page.goto(url)
  if (token) await page.getByLabel('Token').fill(token)
  page.on('response', response => {
    const status = response.status()
    if (status === 401 || status === 403) page.faults.push(`${status} ${response.url()}`)
  })
  if (token) {
    await page.keyboard.press('Enter')
    await page.getByRole('banner').waitFor()
  }
  return page
}

/** Waits until the page shows no spinner. */
export async function settled(page) {
  await page.waitForFunction(
    () => document.querySelector('h1') && !document.querySelector('.spinner, [aria-busy=true]'),
  )
}

/** Fails on findings of axe-core, and on a page that is wider than the window. */
export async function assertAccessible(page) {
  if (!(await page.evaluate(() => 'axe' in window))) await page.evaluate(axe.source)
  // Preloading would fetch the style sheets again.
  const { violations } = await page.evaluate(() =>
    axe.run({ resultTypes: ['violations'], preload: false }),
  )
  const findings = violations.map(
    it => `${it.id}: ${it.nodes[0].html} ${it.nodes[0].failureSummary}`,
  )
  assert.deepEqual(findings, [])
  const excess = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth)
  assert.ok(excess <= 0, `the page is ${excess} pixels too wide`)
}

/** Clicks `button`, and returns the path of the file that the page saves. */
export async function download(page, button) {
  const [file] = await Promise.all([page.waitForEvent('download'), button.click()])
  const path = join(temporaryFolder(), file.suggestedFilename())
  await file.saveAs(path)
  return path
}
