// Runs a verification, and reads its progress.

import { type Client, collectionPath, Problem } from '../api/client'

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

type Line = { progress?: Progress; report?: Report; error?: { code: string; detail: string } }

/** Verifies `collection`, or the whole database if it is empty. Aborting stops the server's work. */
export async function verify(
  client: Client,
  collection: string,
  signal: AbortSignal,
  onProgress: (progress: Progress) => void,
): Promise<Report> {
  const path = collection ? collectionPath(collection, 'verify') : '/v1/verify'
  const response = await client.send(path, { body: {}, accept: 'application/x-ndjson', signal })
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader()
  const brokenOff = new Problem(0, 'unavailable', 'The verification broke off. Start it again.')
  for (let rest = ''; ; ) {
    const piece = await reader?.read().catch(() => undefined)
    if (!piece || piece.done) throw brokenOff
    const lines = (rest + piece.value).split('\n')
    rest = lines.pop() ?? ''
    for (const { progress, report, error } of lines.map(line => JSON.parse(line) as Line)) {
      if (error) throw new Problem(0, error.code, error.detail)
      if (report) return report
      if (progress) onProgress(progress)
    }
  }
}
