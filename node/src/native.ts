// Loads the native library (`bindings/node`) for this machine: from the package itself if it was built there,
// otherwise from the platform's package, which npm installs as an optional dependency.

import { createRequire } from 'node:module'
import { join } from 'node:path'
import { platforms } from './platform.js'

/** A native object: the module itself, a database, a transaction or a cursor. */
export interface Handle {
  /**
   * Runs the request in the first `length` bytes on this thread. If the response fits, it overwrites the request, and
   * its length is returned.
   */
  call(bytes: Buffer, length: number): number | Buffer | Handle
  /** Like `call`, for a read. Returns `null` unless it is short and its data is in memory. */
  attempt(bytes: Buffer, length: number): number | Buffer | Handle | null
  /**
   * Runs a copy of the request without blocking this thread. The response is sent to `port`. `inside` contains the
   * transactions whose functions make the request. With `mayWait`, this thread waits up to two milliseconds for the
   * response to a short call to a server.
   */
  send(
    port: Port,
    id: number,
    bytes: Buffer,
    length: number,
    inside: Inside,
    mayWait: boolean,
  ): void
  /** Whether this is a database that runs in this process. It sends no request. */
  isEmbedded(): boolean
  /** Whether both are handles of one database. It sends no request. */
  isSameDatabase(other: Handle): boolean
  /** Releases the native object immediately. */
  release(): void
}

export interface Port {
  /** Asks the request with this id to end early. */
  stop(id: number): void
}

/** The transactions whose functions make a request. It is rejected if it writes outside of them, or would wait for their locks. */
export interface Inside {
  /** Adds a transaction whose function these functions call. */
  with(transaction: Handle): Inside
}

interface Native {
  Handle: { module(): Handle }
  Inside: { none(): Inside }
  Port: new (answered: (id: number, answer: Buffer | Handle) => void) => Port
  /** Returns the field names of a shape. */
  fieldsOf(shape: number): string[]
}

/**
 * Loads a platform package. Each `require` contains the complete name, because bundlers and tools like `@vercel/nft`
 * analyse the source without running it, and cannot find computed names. Only one of the packages is installed. Bundlers
 * accept that the others are missing, because the calls are in a `try` statement. `xtask/src/languages/node.rs` refuses to pack a
 * platform that is missing here.
 */
function installed(platform: string): unknown {
  try {
    switch (platform) {
      case 'darwin-arm64':
        return require('@blockdb/darwin-arm64')
      case 'darwin-x64':
        return require('@blockdb/darwin-x64')
      case 'linux-arm64':
        return require('@blockdb/linux-arm64')
      case 'linux-arm64-musl':
        return require('@blockdb/linux-arm64-musl')
      case 'linux-x64':
        return require('@blockdb/linux-x64')
      case 'linux-x64-musl':
        return require('@blockdb/linux-x64-musl')
      case 'win32-arm64':
        return require('@blockdb/win32-arm64')
      case 'win32-x64':
        return require('@blockdb/win32-x64')
    }
  } catch (error) {
    throw new Error(`@blockdb/${platform}: ${(error as Error).message.split('\n')[0]}`)
  }
  throw new Error(`@blockdb/${platform}: there is no such package`)
}

/**
 * Loads the library that was built in this source tree. Bundlers do not analyse this `require`, so they do not warn about
 * its computed name. Programs that they build do not need it.
 */
function built(platform: string): unknown {
  const file = join(__dirname, '..', 'native', `blockdb.${platform}.node`)
  try {
    return createRequire(__filename)(file)
  } catch (error) {
    throw new Error(`${file}: ${(error as Error).message.split('\n')[0]}`)
  }
}

function load(): Native {
  const failures: string[] = []
  for (const name of platforms()) {
    for (const load of [built, installed]) {
      try {
        return load(name) as Native
      } catch (error) {
        failures.push((error as Error).message)
      }
    }
  }
  const [platform] = platforms()
  throw new Error(`BlockDB has no native code for ${platform}:\n  ${failures.join('\n  ')}`)
}

export const native = load()

/** The handle for operations that need no database. */
export const root = native.Handle.module()
