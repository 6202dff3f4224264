// Where a database is. Two handles that have a place in common belong to the same database.

import { realpathSync } from 'node:fs'
import { resolve } from 'node:path'
import type { Handle } from './native.js'

const places = new WeakMap<Handle, string[]>()

/** The handles of databases and transactions whose calls another process may execute. */
export const remote = new WeakSet<Handle>()

/** Notes the folder that `handle` has opened. Each database in memory differs from all others. */
export function noteFolder(handle: Handle, path: string): void {
  if (path === ':memory:') return
  try {
    places.set(handle, [realpathSync(path)])
  } catch {
    // The folder is open, so an unresolved link must not fail the call.
    places.set(handle, [resolve(path)])
  }
}

/** Notes the addresses of the nodes to which `handle` connects. They are separated by commas. */
export function noteServers(handle: Handle, urls: string): void {
  const plain = (url: string) =>
    url
      .trim()
      .toLowerCase()
      .replace(/\/+$/, '')
      .replace(/(?<=^|\/\/)(localhost|\[::1\])(?=:|$)/, '127.0.0.1')
  places.set(handle, urls.split(',').map(plain).filter(Boolean))
}

/** Whether two handles have opened the same folder, or connect to the same node. */
export function isSameDatabase(one: Handle, other: Handle): boolean {
  return one === other || (places.get(one) ?? []).some(it => places.get(other)?.includes(it))
}
