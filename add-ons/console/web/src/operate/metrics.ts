// Turns readings of `/metrics` (OpenMetrics text) into rates and latencies.

/** The requests of one kind since the start of the server. */
export interface Counts {
  requests: number
  /** For each upper limit in seconds, the number of requests that took at most so long. */
  buckets: Map<number, number>
}

export interface Reading {
  atMs: number
  read: Counts
  write: Counts
  /** Requests of all kinds that failed because of the server or of its load. */
  failed: number
}

const LINE = /^blockdb_(requests_total|request_seconds_bucket)\{(.*)\} (\S+)/gm

export function parseMetrics(text: string, atMs: number): Reading {
  const none = (): Counts => ({ requests: 0, buckets: new Map() })
  const reading: Reading = { atMs, read: none(), write: none(), failed: 0 }
  for (const [, name, labels = '', number] of text.matchAll(LINE)) {
    const label = (name: string) => labels.match(`(?:^|,)${name}="([^"]*)"`)?.[1] ?? ''
    const [kind, count] = [label('kind'), Number(number)]
    const counts = kind === 'read' || kind === 'write' ? reading[kind] : undefined
    if (name === 'requests_total') {
      if (counts) counts.requests += count
      if (['failed', 'limited'].includes(label('outcome'))) reading.failed += count
    } else if (counts) {
      const limit = Number(label('le').replace('Inf', 'Infinity'))
      counts.buckets.set(limit, (counts.buckets.get(limit) ?? 0) + count)
    }
  }
  return reading
}

/** Events per second between two readings. A counter that has decreased belongs to a new start. */
export function rate(old: Reading, now: Reading, count: (reading: Reading) => number): number {
  const added = count(now) >= count(old) ? count(now) - count(old) : count(now)
  return (added * 1000) / Math.max(now.atMs - old.atMs, 1)
}

/**
 * The limit of the bucket within which this share of the requests after `old` ended, in seconds.
 * Undefined if there were none.
 */
export function latency(old: Counts, now: Counts, share: number): number | undefined {
  const before = (limit: number) => (now.requests >= old.requests && old.buckets.get(limit)) || 0
  const added = [...now.buckets].map(([limit, count]) => ({ limit, count: count - before(limit) }))
  added.sort((left, right) => left.limit - right.limit)
  const total = added.at(-1)?.count ?? 0
  return total > 0 ? added.find(it => it.count >= total * share)?.limit : undefined
}
