// The answer of `GET …/trust`, and the words and commands that are made of it.

import { type Client, collectionPath, nodeOf } from '../api/client'

export type Coverage = 'complete' | 'partial' | 'missing' | 'failed' | 'unknown'

export type Standing = 'claimed' | 'open' | 'failed'

export interface Fact {
  name: 'signed' | 'witnessed' | 'published' | 'verified' | 'backed_up'
  state: Coverage
  /** Whether the copies are on the disk of the database. */
  is_local: boolean
  at: string | null
  size: number | null
  detail: string
  command: string[] | null
  setting: string | null
}

export interface Facts {
  collection: string
  size: number
  folder: string | null
  facts: Fact[]
  /** One requirement for each fact. The server decides nothing better than `claimed`. */
  assessment: { requirements: { standing: Standing }[] }
}

/**
 * Loads the facts about a collection. In a cluster, the leader signs, asks witnesses and publishes,
 * but each node has its own files. So the fact `verified` comes from `node`.
 */
export async function loadFacts(
  client: Client,
  collection: string,
  signal: AbortSignal,
): Promise<Facts & { node: string | null }> {
  const path = collectionPath(collection, 'trust')
  const response = await client.send(path, { query: { local: true }, signal })
  const [own, node] = [(await response.json()) as Facts, nodeOf(response)]
  if (node === null) return { ...own, node }
  const leader = await client.json<Facts>(path, { signal })
  const combine = <Item>(list: (facts: Facts) => Item[]) =>
    list(own).map((item, index) =>
      own.facts[index]?.name === 'verified' ? item : (list(leader)[index] ?? item),
    )
  const requirements = combine(it => it.assessment.requirements)
  return { ...leader, facts: combine(it => it.facts), assessment: { requirements }, node }
}

export const TITLES: Record<Fact['name'], string> = {
  signed: 'Signed',
  witnessed: 'Witnessed',
  published: 'Published',
  verified: 'Verified',
  backed_up: 'Backed up',
}

/** The event at the time `at`. After a failure, this is still the last one that has succeeded. */
export const EVENTS: Record<Fact['name'], string> = {
  signed: 'Last signed block',
  witnessed: 'Last cosignature',
  published: 'Last copy',
  verified: 'Last run',
  backed_up: 'Last backup',
}

/** Quotes a word for POSIX shells, unless it has only harmless characters. */
function quoted(word: string): string {
  return /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`
}

/** The command line with these arguments, for the folder or else for the server of this page. */
export function commandLine(folder: string | null, words: string[]): string {
  return ['blockdb', '--db', folder ?? location.origin, ...words].map(quoted).join(' ')
}

/** The covered share of the log. It is rounded down, so that only a complete one shows 100 %. */
export function percent(covered: number, size: number): string {
  return `${Math.min(Math.floor((covered / Math.max(size, 1)) * 1000) / 10, 100)} %`
}
