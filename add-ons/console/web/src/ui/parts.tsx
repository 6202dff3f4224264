// The small components that all views share. parts.css has their styles.

import type { ComponentChildren, JSX } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { Problem } from '../api/client'
import { formatAge, formatTime } from './format'
import { Icon, type IconName } from './Icon'
import { Text } from './Text'
import type { Load } from './useLoad'

/** Green, amber and red are only for states. */
export type Tone = 'good' | 'warn' | 'bad' | 'neutral'

interface Parent {
  children?: ComponentChildren
}

const ICONS: Record<Tone, IconName> = {
  good: 'check',
  warn: 'warning',
  bad: 'warning',
  neutral: 'info',
}

export function Badge({ tone = 'neutral', children }: Parent & { tone?: Tone }): JSX.Element {
  return <span class={`badge ${tone}`}>{children}</span>
}

export function Notice({ tone = 'neutral', children }: Parent & { tone?: Tone }): JSX.Element {
  return (
    <div class={`notice ${tone}`} role={tone === 'bad' ? 'alert' : undefined}>
      <Icon name={ICONS[tone]} />
      <div>{children}</div>
    </div>
  )
}

/** A box with a heading. Children have no padding, so wrap all but tables in `card-body`. */
export function Card(props: Parent & { title: ComponentChildren; aside?: ComponentChildren }) {
  return (
    <section class="card">
      <div class="card-head">
        <h2>{props.title}</h2>
        {props.aside}
      </div>
      {props.children}
    </section>
  )
}

export function Empty(props: Parent & { title: string; icon?: IconName }): JSX.Element {
  return (
    <div class="empty">
      <Icon name={props.icon ?? 'search'} />
      <p class="empty-title">{props.title}</p>
      {props.children}
    </div>
  )
}

export function Failure({ error, retry }: { error: Error; retry?: () => void }): JSX.Element {
  // A request that the server has refused fails again.
  const isFinal = error instanceof Problem && [400, 403, 404, 413, 422].includes(error.status)
  return (
    <Notice tone="bad">
      <p class="sentence">
        <Text text={error.message} lengthMax={2000} />
      </p>
      {retry && !isFinal && (
        <button type="button" class="button small" onClick={retry}>
          Try again
        </button>
      )}
    </Notice>
  )
}

export function Spinner({ label = 'Loading' }: { label?: string }): JSX.Element {
  return (
    <p class="loading" role="status">
      <span class="spinner" />
      {label}
    </p>
  )
}

/** Shows the result of `useLoad`, its error, or that it is still loading. */
export function Loaded<Value>(props: {
  load: Load<Value>
  children: (value: Value) => ComponentChildren
}): JSX.Element {
  const { value, error, isCancelled, reload } = props.load
  return (
    <>
      {error && <Failure error={error} retry={reload} />}
      {value !== undefined && props.children(value)}
      {value === undefined && !error && !isCancelled && <Spinner />}
      {value === undefined && isCancelled && (
        <p class="loading">
          Cancelled.
          <button type="button" class="link" onClick={reload}>
            Try again
          </button>
        </p>
      )}
    </>
  )
}

/** A table that scrolls sideways on narrow screens, also by keyboard. */
export function Table({ label, children }: Parent & { label: string }): JSX.Element {
  return (
    <section class="scroller" aria-label={label} tabIndex={0}>
      <table class="table">{children}</table>
    </section>
  )
}

/** A time as its age, with the moment as a tooltip. */
export function Age({ time }: { time: string }): JSX.Element {
  return (
    <time dateTime={time} title={`${formatTime(time)} UTC`}>
      {formatAge(time)}
    </time>
  )
}

/** Copies `text`. Browsers have no clipboard for pages from other machines without TLS. */
export function Copy({ text, label }: { text: string; label: string }): JSX.Element | null {
  const [outcome, setOutcome] = useState<'Copied' | 'Not copied'>()
  useEffect(() => {
    const timer = setTimeout(() => setOutcome(undefined), 1500)
    return () => clearTimeout(timer)
  }, [outcome])
  if (!navigator.clipboard) return null
  const copy = () =>
    navigator.clipboard.writeText(text).then(
      () => setOutcome('Copied'),
      () => setOutcome('Not copied'),
    )
  return (
    <button
      type="button"
      class="button quiet small"
      aria-label={label}
      title={label}
      onClick={copy}
    >
      <Icon name={outcome === 'Copied' ? 'check' : 'copy'} />
      {outcome && <span role="status">{outcome}</span>}
    </button>
  )
}

/** A command for the user's terminal. */
export function Command({ text }: { text: string }): JSX.Element {
  return (
    <div class="command">
      <code>
        <Text text={text} />
      </code>
      <Copy text={text} label="Copy the command" />
    </div>
  )
}

/** A choice between a few options, all of them visible. */
export function Segments<Value extends string>(props: {
  label: string
  options: readonly (readonly [Value, string])[]
  value: Value
  onChange: (value: Value) => void
}): JSX.Element {
  return (
    <fieldset class="segments" aria-label={props.label}>
      {props.options.map(([value, name]) => (
        <button
          key={value}
          type="button"
          aria-pressed={value === props.value}
          onClick={() => props.onChange(value)}
        >
          {name}
        </button>
      ))}
    </fieldset>
  )
}
