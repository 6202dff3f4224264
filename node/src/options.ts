// Options of proofs, indexes, erasures and verifications, and their encoding as arguments of a request.

import { types } from 'node:util'
import { checkOptions } from './arguments.js'
import { invalid } from './errors.js'
import { type Settings, snakeCase } from './info.js'
import { type Argument, Encoded } from './writer.js'

/** The revision to prove, and optional parts of the receipt. */
export interface ProveOptions {
  /** Revision number; the newest revision by default. */
  revision?: number
  /** An earlier checkpoint. The receipt then proves that the log only grew since then. */
  since?: string
  /** Include the header of the record's block, and its proof. */
  block?: boolean
  /** Include a COSE receipt (RFC 9942). */
  cose?: boolean
}

/** Options of a new index. */
export interface IndexOptions {
  /** Reject records with equal values. */
  unique?: boolean
  /** Skip records that have none of the fields. */
  sparse?: boolean
  /** Return immediately and build the index in the background. */
  background?: boolean
  /** Accept an existing index with the same name and fields. */
  ifNotExists?: boolean
}

/** The records to erase, and why. */
export interface EraseOptions {
  /** For example the number of a request. It stays in the log for ever, so it must not contain personal data. */
  reason: string
  /** Erase only this revision of each key. */
  revision?: number
  /** Erase all revisions. Needed if a key has several and `revision` is missing. */
  allRevisions?: boolean
  /** Return immediately and remove the documents from the files in the background. */
  background?: boolean
}

/** Additional checks of a verification. */
export interface VerifyOptions {
  /** Trusted keys: one key, or the auditor's file. By default those of this handle. */
  verifierKey?: string
  /** An earlier checkpoint that the log of the collection must continue. */
  against?: string
  /** An earlier receipt that must still be valid. */
  expect?: Uint8Array
  /** The first block to check, as reported by an interrupted run. */
  fromBlock?: number
}

/** Options of a comparison with published checkpoints. */
export interface PublishedOptions {
  /** The collection to compare; all by default. */
  collection?: string
  /** Trusted keys: one key, or a file with one key per line. By default those stored in the database. */
  verifierKey?: string
  /** The URL of an S3-compatible service. */
  endpoint?: string
  /** The beginning of the paths of files with evidence; by default `published`, in the current folder. */
  evidence?: string
}

/** @internal */
export function settingsOf(settings: Settings): Encoded {
  if (typeof settings !== 'object')
    throw invalid(`settings must be an object, got ${typeof settings}`)
  return new Encoded(
    Object.fromEntries(Object.entries(settings).map(([name, value]) => [snakeCase(name), value])),
  )
}

/** @internal */
export function verifyArguments(
  name: string | undefined,
  options: VerifyOptions,
  ...more: string[]
): Argument[] {
  checkOptions(options, 'against', 'expect', 'fromBlock', 'verifierKey', ...more)
  const { expect } = options
  if (expect !== undefined && expect !== null && !types.isUint8Array(expect)) {
    throw invalid(`expect must be a Buffer or Uint8Array, got ${typeof expect}`)
  }
  return [name, options.against, expect, options.fromBlock, options.verifierKey]
}

/** Which records about a person `exportSubject` and `eraseSubject` take. */
export interface SubjectOptions {
  /** Search only the collections of this tenant. */
  tenant?: string
  /** Search only these collections: names, or prefixes such as `shop.*`. An empty list is refused. */
  on?: string | string[]
  /** Take all revisions of a key if one of them names the person. */
  allRevisions?: boolean
}
