// `blockdb`: the asynchronous API.

import { line } from './calls.js'
import type { Database } from './database.js'
import type { RepairReport, RestoreReport, VerifiedBackup } from './info.js'
import type { Waiting } from './line.js'
import {
  type ConnectOptions,
  connectOn,
  type OpenOptions,
  openOn,
  repairOn,
  type RestoreOptions,
  restoreOn,
  verifyBackupOn,
} from './module.js'
import { checkPeriodOn, type CheckPeriodOptions, type PeriodReport } from './periods.js'

export * from './public.js'
export { Changes, Results } from './calls.js'
export { Feed } from './feed.js'

/**
 * Opens the database in a folder. By default, a missing database is created. The path `:memory:` opens a new database in
 * memory, for tests.
 *
 * ```js
 * await using db = await open('./data')
 * const events = await db.createCollection('events', { ifNotExists: true })
 * await events.insert({ user: 'u1', amountCents: 1200 }, { key: 'e-1' })
 * ```
 */
export function open(path: string, options: OpenOptions & Waiting = {}): Promise<Database> {
  return openOn(line, path, options)
}

/**
 * Connects to a server. Of several addresses, the first one that responds is used. The API is the same as after
 * `open`.
 */
export function connect(
  urls: string | string[],
  options: ConnectOptions & Pick<Waiting, 'signal'> = {},
): Promise<Database> {
  return connectOn(line, urls, options)
}

/**
 * Creates a database in a new folder from a backup: a folder, or `s3://bucket/prefix`. The variables of AWS in the
 * environment say how to reach a bucket.
 *
 * If records in the backup are damaged, it creates the database with all that is intact. Then it fails with `corrupt`,
 * and the error lists what is missing.
 */
export function restore(
  backup: string,
  folder: string,
  options: RestoreOptions & Waiting = {},
): Promise<RestoreReport> {
  return restoreOn(line, backup, folder, options)
}

/**
 * Lists the states of a backup in a folder or in `s3://bucket/prefix`, and checks its data. An encrypted backup needs its
 * master key in `BLOCKDB_MASTER_KEY`.
 *
 * Damage is returned in `faults`. It is also marked in the backup, so that the next backup repairs it.
 */
export function verifyBackup(backup: string, options: Waiting = {}): Promise<VerifiedBackup> {
  return verifyBackupOn(line, backup, options)
}

/**
 * Checks a file of `provePeriod` offline. It can have any size. A file of another period or collection, or one that ends too
 * early, gives `unverified`, and a changed one `integrity_violation`.
 */
export function checkPeriod(
  path: string,
  options: CheckPeriodOptions & Waiting = {},
): Promise<PeriodReport> {
  return checkPeriodOn(line, path, options)
}

/** Rebuilds tables, indexes and tiles from the ledger, which is not changed. The database must be closed. */
export function repair(
  path: string,
  options: { collection?: string } & Waiting = {},
): Promise<RepairReport> {
  return repairOn(line, path, options)
}
