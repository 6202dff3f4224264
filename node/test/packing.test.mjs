// Checks the package for tools that read it without running it: bundlers, and TypeScript with older settings.

import assert from 'node:assert/strict'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { cp, mkdir, readdir, readFile, symlink, writeFile } from 'node:fs/promises'
import { createRequire } from 'node:module'
import { dirname, join, relative } from 'node:path'
import test from 'node:test'
import { fileURLToPath } from 'node:url'
import { build } from 'esbuild'
import { folder } from './support/after.mjs'

const home = fileURLToPath(new URL('..', import.meta.url))

/** Returns the files that `file` depends on. Like a bundler, it follows `require` calls with literal names. */
async function traced(file, found = new Set()) {
  if (found.has(file)) return found
  found.add(file)
  if (!file.endsWith('.js')) return found
  const text = await readFile(file, 'utf8')
  for (const [, name] of text.matchAll(/\brequire\((?:'|")([^'"]+)(?:'|")\)/g)) {
    if (name.startsWith('node:')) continue
    try {
      await traced(createRequire(file).resolve(name), found)
    } catch (error) {
      // The packages for other platforms are not installed.
      if (error.code !== 'MODULE_NOT_FOUND') throw error
    }
  }
  return found
}

test('a program packed with what its source names finds the native code', async t => {
  const [installed, deployed] = [await folder(t), await folder(t)]
  const modules = join(installed, 'node_modules')
  await cp(join(home, 'dist'), join(modules, 'blockdb', 'dist'), { recursive: true })
  await cp(join(home, 'package.json'), join(modules, 'blockdb', 'package.json'))
  const native = (await readdir(join(home, 'native'))).find(name => name.endsWith('.node'))
  const platform = native.replace(/^blockdb\.|\.node$/g, '')
  const own = join(modules, '@blockdb', platform)
  await mkdir(own, { recursive: true })
  await cp(join(home, 'native', native), join(own, native))
  const description = { name: `@blockdb/${platform}`, main: native }
  await writeFile(join(own, 'package.json'), JSON.stringify(description))

  const program = join(installed, 'program.js')
  await writeFile(
    program,
    `const db = require('blockdb/sync').open(process.argv[2])
     console.log(db.collection().insert({ n: 1 }).document.n)
     db.close()`,
  )
  const files = await traced(program)
  assert.ok(files.has(join(own, native)), [...files].join('\n'))
  for (const file of files) {
    const place = join(deployed, relative(installed, file))
    await mkdir(dirname(place), { recursive: true })
    await cp(file, place)
  }
  // Node needs the `package.json` to resolve a package. Bundlers copy or replace it.
  for (const name of ['blockdb', `@blockdb/${platform}`]) {
    const description = join('node_modules', name, 'package.json')
    await cp(join(installed, description), join(deployed, description))
  }
  const ran = spawnSync(process.execPath, [join(deployed, 'program.js'), join(deployed, 'data')], {
    encoding: 'utf8',
  })
  assert.equal(ran.stdout, '1\n', ran.stderr)
})

test('esbuild bundles a program, although the packages of other platforms are missing', async t => {
  const path = await folder(t)
  const contents = `
    const db = require('./dist/sync.js').open(process.argv[2])
    console.log(db.collection().insert({ n: 1 }).document.n)
    db.close()`
  const outfile = join(path, 'dist', 'program.cjs')
  const stdin = { contents, resolveDir: home }
  await build({ stdin, outfile, bundle: true, platform: 'node', logLevel: 'error' })
  await symlink(join(home, 'native'), join(path, 'native'))
  const ran = spawnSync(process.execPath, [outfile, join(path, 'data')], { encoding: 'utf8' })
  assert.equal(ran.stdout, '1\n', ran.stderr)
})

test('types are found without reading the map of exports', async () => {
  const description = JSON.parse(await readFile(join(home, 'package.json'), 'utf8'))
  const { main, types, typesVersions, exports } = description
  assert.deepEqual({ types, default: main }, exports['.'].require)
  assert.deepEqual(typesVersions['*'].sync, [exports['./sync'].require.types])
  for (const file of [main, types, ...typesVersions['*'].sync]) await readFile(join(home, file))
})

test('the package starts the command', () => {
  const command = join(home, 'dist', 'command.js')
  const ran = spawnSync(process.execPath, [command, 'serve', '--help'], { encoding: 'utf8' })
  assert.match(ran.stdout, /--listen/, ran.stderr)
})

for (const signal of ['SIGINT', 'SIGTERM']) {
  const skip = process.platform === 'win32'
  test(`the server of the package ends cleanly after ${signal}`, { skip }, async t => {
    const data = join(await folder(t), 'data')
    const args = [
      join(home, 'dist', 'command.js'),
      '--db',
      data,
      'serve',
      '--listen',
      '127.0.0.1:0',
    ]
    const server = spawn(process.execPath, args, { stdio: ['ignore', 'ignore', 'pipe'] })
    const ended = once(server, 'exit')
    t.after(() => server.kill())
    let log = ''
    const listens = new Promise(resolve =>
      server.stderr.on('data', text => /127\.0\.0\.1:[1-9]/.test((log += text)) && resolve()),
    )
    await Promise.race([listens, ended])
    server.kill(signal)
    assert.deepEqual(await ended, [0, null], log)
    assert.equal(await readFile(join(data, 'LOCK'), 'utf8'), '')
  })
}
