// Prints the time of `checkAnswer` for one answer, in Node and in Chromium. It uses the built package in `dist`.
//
//   node node/verifier/benchmark.mjs FILE.answer VERIFIER.key
//
// CHROMIUM is the path of the browser, by default /usr/bin/chromium.

import { readFileSync } from 'node:fs'
import { chromium } from 'playwright-core'

const [answerFile, keyFile] = process.argv.slice(2)
if (keyFile === undefined) {
  console.error('usage: node benchmark.mjs FILE.answer VERIFIER.key')
  process.exit(2)
}
const input = {
  program: readFileSync(new URL('dist/verifier.js', import.meta.url)).toString('base64'),
  answer: readFileSync(answerFile).toString('base64'),
  verifierKey: readFileSync(keyFile, 'utf8'),
}

/**
 * Runs in both environments. The first check includes the compilation of the WebAssembly. Browsers round times to 0.1 ms.
 * @param {typeof input} input
 * @returns {Promise<{ result: string, times: number[] }>} the milliseconds of the first check, the median and the 95th percentile
 */
async function measure({ program, answer, verifierKey }) {
  const [CHECKS_MAX, DURATION_MAX_MS] = [1000, 10_000]
  const { checkAnswer } = await import(`data:text/javascript;base64,${program}`)
  const bytes = Uint8Array.from(atob(answer), it => it.charCodeAt(0))
  const [times, end] = [[], performance.now() + DURATION_MAX_MS]
  let checked
  do {
    const start = performance.now()
    checked = checkAnswer(bytes, { verifierKey })
    times.push(performance.now() - start)
  } while (times.length < CHECKS_MAX && performance.now() < end)
  const [first] = times
  times.sort((a, b) => a - b)
  return {
    result: `${bytes.length} bytes, ${checked.form}, count ${checked.count}, ${checked.size} leaves`,
    times: [first, ...[0.5, 0.95].map(share => times[Math.floor(times.length * share)])],
  }
}

const inNode = await measure(input)
const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM ?? '/usr/bin/chromium',
})
try {
  const inBrowser = await (await browser.newPage({ offline: true })).evaluate(measure, input)
  console.log(`${answerFile}: ${inNode.result}\n`)
  console.log(
    '| checkAnswer | first check, ms | median, ms | 95th percentile, ms |\n|---|---|---|---|',
  )
  for (const [name, { times }] of [
    [`Node ${process.versions.node}`, inNode],
    [`Chromium ${browser.version()}`, inBrowser],
  ]) {
    console.log(`| ${name} | ${times.map(ms => ms.toFixed(2)).join(' | ')} |`)
  }
} finally {
  await browser.close()
}
