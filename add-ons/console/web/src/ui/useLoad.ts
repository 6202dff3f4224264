// Runs a request for a component, and aborts it when its inputs change or the component is removed.

import { useLayoutEffect, useMemo, useState } from 'preact/hooks'
import { STATE_SILENCE_MS_MAX } from '../api/client'

export interface Load<Value> {
  /** The newest result for these inputs. It remains during a reload. With `everyMs`, it is fresh. */
  value: Value | undefined
  error: Error | undefined
  isLoading: boolean
  isCancelled: boolean
  reload: () => void
}

export interface LoadOptions {
  /**
   * Reloads this long after each result. The result then describes the present, so it is dropped
   * when a reload fails or is overdue. Every green mark must come from such a result.
   */
  everyMs?: number
  /** Reloads when this value changes, and keeps the old result meanwhile. */
  version?: unknown
  /** Counts the request, and can cancel it. */
  work?: Work
}

/** The running requests of a view. */
export class Work {
  readonly #running = new Set<AbortController>()
  onChange: (isBusy: boolean) => void = () => {}

  get isBusy(): boolean {
    return this.#running.size > 0
  }

  /** Returns the function to call when the request has ended. */
  add(request: AbortController): () => void {
    this.#running.add(request)
    this.onChange(true)
    return () => {
      if (this.#running.delete(request)) this.onChange(this.isBusy)
    }
  }

  cancel(): void {
    for (const request of this.#running) request.abort()
  }
}

interface Outcome<Value> {
  /** The identities of the inputs and of the attempt that this outcome belongs to. */
  subject: object
  attempt: object
  endedAtMs: number
  value?: Value
  error?: Error
  isCancelled?: boolean
}

/** Calls `load` whenever `inputs` change. Without a function, it waits and is not loading. */
export function useLoad<Value>(
  load: ((signal: AbortSignal) => Promise<Value>) | undefined,
  inputs: readonly unknown[],
  { everyMs, version, work }: LoadOptions = {},
): Load<Value> {
  const [round, setRound] = useState(0)
  const [outcome, setOutcome] = useState<Outcome<Value>>()
  const subject = useMemo(() => ({}), inputs)
  const attempt = useMemo(() => ({}), [subject, round, version, load === undefined])
  const reload = () => setRound(round => round + 1)

  useLayoutEffect(() => {
    if (!load) return undefined
    const request = new AbortController()
    const ended = work?.add(request)
    let isCurrent = true
    let timer: number | undefined
    const settle = (result: Partial<Outcome<Value>>) => {
      ended?.()
      if (!isCurrent) return
      setOutcome(old => ({
        value: old?.subject === subject && everyMs === undefined ? old.value : undefined,
        ...result,
        subject,
        attempt,
        endedAtMs: Date.now(),
      }))
      if (everyMs !== undefined) timer = setTimeout(reload, everyMs)
    }
    load(request.signal).then(
      value => settle({ value }),
      (error: Error) => settle(request.signal.aborted ? { isCancelled: true } : { error }),
    )
    return () => {
      isCurrent = false
      clearTimeout(timer)
      request.abort()
    }
  }, [attempt])

  const current = outcome?.subject === subject ? outcome : undefined
  const isLoading = load !== undefined && current?.attempt !== attempt
  // Timers do not run while the machine sleeps, so the age is checked too.
  const ageMs = Date.now() - (current?.endedAtMs ?? 0)
  const isOverdue = everyMs !== undefined && ageMs > everyMs + STATE_SILENCE_MS_MAX
  return {
    value: isOverdue ? undefined : current?.value,
    // A polling view keeps its error during the next attempt, so that it does not flicker.
    error: isLoading && everyMs === undefined ? undefined : current?.error,
    isLoading,
    isCancelled: !isLoading && current?.isCancelled === true,
    reload,
  }
}
