// Builds a program with each bundler, and runs the result outside of this project. `cargo xtask test --bundlers` copies
// this folder, installs the bundlers and the packages of BlockDB there, and runs this file.

import assert from 'node:assert/strict'
import { spawn, spawnSync } from 'node:child_process'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { cp, mkdir, mkdtemp, rename, rm, writeFile } from 'node:fs/promises'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { createInterface } from 'node:readline'
import test from 'node:test'
import ncc from '@vercel/ncc'
import { nodeFileTrace } from '@vercel/nft'
import { build } from 'esbuild'
import webpack from 'webpack'

const project = import.meta.dirname
const modules = join(project, 'node_modules')
const entry = join(project, 'program.mjs')
const env = { ...process.env, NEXT_TELEMETRY_DISABLED: '1' }

/** Calls `act` with a new folder outside of this project. */
async function outside(act) {
  const folder = await mkdtemp(join(tmpdir(), 'blockdb-bundlers-'))
  try {
    await act(folder)
  } finally {
    await rm(folder, { recursive: true })
  }
}

/** Hides the native code in this project while `act` runs a built program, which must have its own. */
async function alone(act) {
  const [native, hidden] = [join(modules, '@blockdb'), join(modules, '.hidden')]
  await rename(native, hidden)
  try {
    await act()
  } finally {
    await rename(hidden, native)
  }
}

/** Runs a built program. */
const proves = (folder, name) =>
  alone(() => {
    const args = [join(folder, name), join(folder, 'data')]
    const { stdout, stderr } = spawnSync(process.execPath, args, { cwd: folder, encoding: 'utf8' })
    assert.equal(stdout, 'ada\n', stderr)
  })

/** Writes a file, and creates its folder. */
async function write(file, content) {
  await mkdir(dirname(file), { recursive: true })
  await writeFile(file, content)
}

const requires = `import { createRequire } from 'node:module'
const require = createRequire(import.meta.url)`

for (const [format, name, js] of [
  ['cjs', 'program.cjs', ''],
  ['esm', 'program.mjs', requires],
]) {
  test(`esbuild builds a program as ${format}`, () =>
    outside(async folder => {
      await build({
        entryPoints: [entry],
        outfile: join(folder, name),
        bundle: true,
        platform: 'node',
        format,
        loader: { '.node': 'copy' },
        banner: { js },
      })
      await proves(folder, name)
    }))
}

test('webpack builds a program', () =>
  outside(async folder => {
    const stats = await new Promise((resolve, reject) => {
      const settings = {
        mode: 'production',
        target: 'node',
        entry,
        output: { path: folder, filename: 'program.cjs' },
        module: { rules: [{ test: /\.node$/, loader: 'node-loader' }] },
      }
      webpack(settings, (error, stats) => (error ? reject(error) : resolve(stats)))
    })
    assert.ok(!stats.hasErrors(), stats.toString('errors-only'))
    // The only warnings are about the packages for other platforms, which are not installed.
    for (const { message } of stats.toJson({ warnings: true }).warnings) {
      assert.match(message, /Can't resolve '@blockdb\//)
    }
    await proves(folder, 'program.cjs')
  }))

test('ncc builds a program', () =>
  outside(async folder => {
    const { code, assets } = await ncc(entry, { quiet: true })
    await write(join(folder, 'program.mjs'), code)
    for (const [name, { source }] of Object.entries(assets)) await write(join(folder, name), source)
    await proves(folder, 'program.mjs')
  }))

test('@vercel/nft finds all files of a program', () =>
  outside(async folder => {
    const { fileList } = await nodeFileTrace([entry], { base: project })
    for (const file of fileList) await cp(join(project, file), join(folder, file))
    await proves(folder, 'program.mjs')
  }))

/**
 * Reserves a port until the process ends, because the server of Next.js cannot listen on port 0. This is the rule of
 * `node/test/support/ports.mjs`, which a copy of this folder cannot import.
 */
async function reservePort() {
  for (let port = 21_000; port < 32_000; port++) {
    const reservation = createSocket('udp4').unref()
    const probe = createServer()
    try {
      await once(reservation.bind(port, '127.0.0.1'), 'listening')
      await once(probe.listen(port, '127.0.0.1'), 'listening')
      await once(probe.close(), 'close')
      return port
    } catch {
      reservation.close()
    }
  }
  throw new Error('no port is free')
}

/** Runs the server that Next.js has built in `folder`. Returns its response. */
async function served(folder) {
  const port = await reservePort()
  const server = spawn(process.execPath, [join(folder, 'server.js')], {
    env: { ...env, HOSTNAME: '127.0.0.1', PORT: `${port}`, DATA: join(folder, 'data') },
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  const ended = once(server, 'exit')
  try {
    for await (const line of createInterface({ input: server.stdout })) {
      if (!line.includes('Ready')) continue
      server.stdout.resume()
      return await (await fetch(`http://127.0.0.1:${port}/record`)).text()
    }
    throw new Error('the server ended before it answered')
  } finally {
    server.kill()
    await ended
  }
}

for (const bundler of ['turbopack', 'webpack']) {
  test(`Next.js builds a server with ${bundler}`, () =>
    outside(async folder => {
      const args = [join(modules, 'next/dist/bin/next'), 'build', `--${bundler}`, project]
      const built = spawnSync(process.execPath, args, { env, encoding: 'utf8' })
      assert.equal(built.status, 0, built.stdout + built.stderr)
      const output = join(project, '.next/standalone')
      await cp(output, folder, { recursive: true, verbatimSymlinks: true })
      await alone(async () => assert.equal(await served(folder), 'ada'))
    }))
}

// `package.json` pins an old TypeScript for this test, and a version of `@types/node` that it can read.
test('TypeScript finds the types with the settings of older projects', () => {
  const settings = ['--noEmit', '--strict', '--module', 'commonjs', '--target', 'es2022']
  const args = [join(modules, 'typescript/bin/tsc'), ...settings, join(project, 'types/usage.ts')]
  const { stdout, status } = spawnSync(process.execPath, args, { encoding: 'utf8' })
  assert.equal(status, 0, stdout)
})
