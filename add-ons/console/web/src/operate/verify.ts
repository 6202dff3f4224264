// Runs a verification, and reads its progress.

import { type Client, collectionPath, nodeOf, Problem, STATE_SILENCE_MS_MAX } from '../api/client'

export interface Progress {
  done: number
  total: number
}

export interface Report {
  collections: { name: string; records: number }[]
  faults: { file: string; collection: string | null; what: string }[]
  not_checked: string[]
  interrupted?: object
  seconds: number
}

/** A report, with what it is about. */
export interface Result {
  report: Report
  /** Empty for the whole database. */
  collection: string
  /** The node whose files were read. Null for a single server. */
  node: string | null
  endedAtMs: number
}

type Line = { progress?: Progress; report?: Report; error?: { code: string; detail: string } }

/**
 * Verifies `collection`, or the whole database if it is empty. A node of a cluster reads its own
 * files. Aborting stops the server's work.
 */
export async function verify(
  client: Client,
  collection: string,
  signal: AbortSignal,
  onProgress: (progress: Progress) => void,
): Promise<Result> {
  const path = collection ? collectionPath(collection, 'verify') : '/v1/verify'
  const response = await client.send(path, {
    body: {},
    query: { local: true },
    accept: 'application/x-ndjson',
    signal,
    // The server sends its progress several times per second.
    silenceMsMax: STATE_SILENCE_MS_MAX,
  })
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader()
  const brokenOff = new Problem(0, 'unavailable', 'The verification broke off. Start it again.')
  for (let rest = ''; ;) {
    const piece = await reader?.read().catch(() => undefined)
    if (!piece || piece.done) throw brokenOff
    const lines = (rest + piece.value).split('\n')
    rest = lines.pop() ?? ''
    for (const { progress, report, error } of lines.map(line => JSON.parse(line) as Line)) {
      if (error) throw new Problem(0, error.code, error.detail)
      if (report) return { report, collection, node: nodeOf(response), endedAtMs: Date.now() }
      if (progress) onProgress(progress)
    }
  }
}
