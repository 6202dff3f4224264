#!/usr/bin/env node
// Runs the command `blockdb`, for example `npx --no-install blockdb serve`. The platform packages contain the program.

import { spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { constants } from 'node:os'
import { dirname, join } from 'node:path'
import { isatty } from 'node:tty'
import { platforms } from './platform.js'

/** The folders that can contain the program: that of a build in the source tree, and those of the platform packages. */
function folders(): string[] {
  return platforms().flatMap(platform => {
    const built = join(__dirname, '..', 'native', platform)
    try {
      return [built, dirname(require.resolve(`@blockdb/${platform}/package.json`))]
    } catch {
      // The package is for another platform and not installed.
      return [built]
    }
  })
}

const file = process.platform === 'win32' ? 'blockdb.exe' : 'blockdb'
const program = folders()
  .map(folder => join(folder, 'bin', file))
  .find(existsSync)
if (program === undefined) {
  console.error(
    `blockdb: there is no command for ${platforms().join(' or ')}; build it from BlockDB's source: ` +
      'cargo build --release -p blockdb-cli',
  )
  process.exit(1)
}

// The handlers come first. Otherwise an early signal would end this process and leave the program running.
const signals = ['SIGTERM', 'SIGHUP'] as const
for (const signal of signals) process.on(signal, () => child.kill(signal))
// A terminal also sends Ctrl-C to the program, and a second signal would end it without waiting for its calls. Process
// managers and containers send the signal to this process only.
const hasTerminal = process.platform === 'win32' || [0, 1, 2].some(isatty)
process.on('SIGINT', () => hasTerminal || child.kill('SIGINT'))
const child = spawn(program, process.argv.slice(2), { stdio: 'inherit' })
child.on('exit', (status, signal) => {
  // Shells report the end by a signal in the same way.
  process.exit(signal === null ? status : 128 + constants.signals[signal])
})
