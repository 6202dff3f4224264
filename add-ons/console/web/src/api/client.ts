// Calls the public HTTP API of the server that served the page. The token is only in this object.

import { parseExact } from './json'
import type { Collection, Violation } from './types'

/** A refused or failed request. `status` is 0 if the server did not answer. */
export class Problem extends Error {
  constructor(
    readonly status: number,
    readonly code: string,
    detail: string,
    readonly errors: Violation[] = [],
    readonly reason?: string,
  ) {
    super(detail)
  }
}

export interface Call {
  /** Sent as JSON. A call with a body is a POST. */
  body?: unknown
  query?: Record<string, string | number | boolean | undefined>
  accept?: string
  signal?: AbortSignal
  /** Keeps the digits of all numbers. Required for answers that contain documents. */
  exact?: boolean
  /** Statuses other than 2xx whose body is an answer, such as 503 of a health check. */
  allow?: number[]
  /** The request fails after this time without a byte from the server. */
  silenceMsMax?: number
}

/** The limit for the server's state, which it returns at once. */
export const STATE_SILENCE_MS_MAX = 15_000
/** The limit for queries and files, for which the server may read a whole collection first. */
const WORK_SILENCE_MS_MAX = 30 * 60_000

/** The node of a cluster that has answered a request with `local=true`. Null for a single server. */
export function nodeOf(response: Response): string | null {
  return response.headers.get('blockdb-node')
}

/** The path of a collection's route, such as `collectionPath('orders', 'find')`. */
export function collectionPath(collection: string, route?: string): string {
  return `/v1/collections/${encodeURIComponent(collection)}${route ? `/${route}` : ''}`
}

export class Client {
  readonly #token: string | undefined
  readonly #onRefused: (problem: Problem) => void

  /** `onRefused` is called when the server does not accept the token, or no longer does. */
  constructor(token: string | undefined, onRefused: (problem: Problem) => void) {
    this.#token = token
    this.#onRefused = onRefused
  }

  /** Sends a request. Throws a `Problem` unless it succeeds. */
  async send(path: string, call: Call = {}): Promise<Response> {
    const headers = new Headers({ accept: call.accept ?? 'application/json' })
    if (this.#token) headers.set('authorization', `Bearer ${this.#token}`)
    if (call.body !== undefined) headers.set('content-type', 'application/json')
    const query = new URLSearchParams()
    for (const [name, value] of Object.entries(call.query ?? {})) {
      if (value !== undefined) query.set(name, String(value))
    }
    const isQuery = call.body !== undefined
    const response = await fetchWithLimit(
      query.size > 0 ? `${path}?${query}` : path,
      {
        method: isQuery ? 'POST' : 'GET',
        headers,
        body: isQuery ? JSON.stringify(call.body) : null,
        signal: call.signal ?? null,
        // Documents must not remain in the browser's cache on disk.
        cache: 'no-store',
      },
      call.silenceMsMax ?? (isQuery ? WORK_SILENCE_MS_MAX : STATE_SILENCE_MS_MAX),
    ).catch(failed(call, 'The server does not respond. Check that it runs, and try again.'))
    if (response.ok || call.allow?.includes(response.status)) return response
    const problem = await problemOf(response)
    if (problem.status === 401) this.#onRefused(problem)
    throw problem
  }

  async text(path: string, call: Call = {}): Promise<string> {
    return (await this.send(path, call)).text().catch(failed(call, BROKEN_OFF))
  }

  async blob(path: string, call: Call = {}): Promise<Blob> {
    return (await this.file(path, call)).data
  }

  async file(path: string, call: Call = {}): Promise<{ data: Blob; headers: Headers }> {
    const defaults = { accept: '*/*', silenceMsMax: WORK_SILENCE_MS_MAX }
    const response = await this.send(path, { ...defaults, ...call })
    return {
      data: await response.blob().catch(failed(call, BROKEN_OFF)),
      headers: response.headers,
    }
  }

  async json<Answer>(path: string, call: Call = {}): Promise<Answer> {
    const text = await this.text(path, call)
    return (call.exact ? parseExact(text) : JSON.parse(text)) as Answer
  }

  /** All collections that the token may see. */
  async collections(signal?: AbortSignal): Promise<Collection[]> {
    const all: Collection[] = []
    let cursor: string | undefined
    do {
      const page = await this.json<{ collections: Collection[]; next_cursor: string | null }>(
        '/v1/collections',
        { query: { limit: 1000, cursor }, signal },
      )
      all.push(...page.collections)
      cursor = page.next_cursor ?? undefined
    } while (cursor)
    return all
  }
}

/** Like `fetch`, but aborts after `silenceMsMax` without progress, also while the body is read. */
async function fetchWithLimit(url: string, init: RequestInit, silenceMsMax: number) {
  const limit = new AbortController()
  let timer: number | undefined
  const stop = () => clearTimeout(timer)
  const restart = () => {
    stop()
    timer = setTimeout(() => limit.abort(), silenceMsMax)
  }
  restart()
  const signal = AbortSignal.any(init.signal ? [init.signal, limit.signal] : [limit.signal])
  const response = await fetch(url, { ...init, signal }).finally(stop)
  restart()
  const watch = new TransformStream({
    transform(chunk, output) {
      restart()
      output.enqueue(chunk)
    },
    flush: stop,
  })
  return new Response(response.body?.pipeThrough(watch), response)
}

const BROKEN_OFF = 'The response of the server broke off. Try again.'

/** Replaces the browser's message for a network error, which names no cause. */
function failed(call: Call, detail: string): (error: unknown) => never {
  return error => {
    throw call.signal?.aborted ? error : new Problem(0, 'unavailable', detail)
  }
}

async function problemOf(response: Response): Promise<Problem> {
  // A proxy in front of the server answers in its own format.
  if (!response.headers.get('content-type')?.includes('json')) {
    const detail = `The server responded with status ${response.status}. Try again.`
    return new Problem(response.status, 'unavailable', detail)
  }
  const { code, reason, detail, errors } = await response.json()
  return new Problem(response.status, code, detail ?? `Status ${response.status}`, errors, reason)
}
