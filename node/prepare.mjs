// Builds the package when npm installs it from a git address: npm then reads the `package.json` in the root of the
// source tree, which runs this file. `cargo xtask package node` builds the packages that are published.

import { spawnSync } from 'node:child_process'
import { copyFileSync, existsSync, mkdirSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'

const folder = import.meta.dirname
const root = join(folder, '..')

/** Runs a program in `cwd`, and ends with `advice` if it is missing. */
function run(program, args, cwd, advice) {
  const ran = spawnSync(program, args, { cwd, stdio: 'inherit' })
  if (ran.error) fail(`${program} cannot be run (${ran.error.message}). ${advice}`)
  if (ran.status !== 0) fail(`${program} ${args.join(' ')} has failed; see its messages above`)
}

function fail(message) {
  console.error(`blockdb: ${message}`)
  process.exit(1)
}

const compiler = join(folder, 'node_modules', 'typescript', 'bin', 'tsc')
if (!existsSync(compiler)) {
  // npm names its own program in this variable.
  const npm = process.env.npm_execpath ?? fail('run `npm install` instead of this file')
  const install = [npm, 'ci', '--ignore-scripts', '--no-audit', '--no-fund']
  run(process.execPath, install, folder)
}
run(process.execPath, [compiler, '-p', folder], folder)

const { platforms } = createRequire(import.meta.url)('./dist/platform.js')
const files = platforms().map(platform => join(folder, 'native', `blockdb.${platform}.node`))
if (!files.some(existsSync)) {
  const target = join(root, 'target')
  run(
    'cargo',
    ['build', '--release', '--locked', '-p', 'blockdb-node', '--target-dir', target],
    root,
    'From a git address, the package is built on your machine: install Rust 1.100 or later and a C compiler',
  )
  const names = { darwin: 'libblockdb_node.dylib', win32: 'blockdb_node.dll' }
  mkdirSync(join(folder, 'native'), { recursive: true })
  copyFileSync(join(target, 'release', names[process.platform] ?? 'libblockdb_node.so'), files[0])
}
