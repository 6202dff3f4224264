// The answer of `GET …/trust`, and the words and commands that are made of it.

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
  /** The verdict. The server decides nothing better than `claimed`. */
  assessment: { standing: Standing; requirements: { standing: Standing }[] }
}

export const TITLES: Record<Fact['name'], string> = {
  signed: 'Signed',
  witnessed: 'Witnessed',
  published: 'Published',
  verified: 'Verified',
  backed_up: 'Backed up',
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
