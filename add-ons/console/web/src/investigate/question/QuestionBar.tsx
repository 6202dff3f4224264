// The controls of the question: collection, filter, times and the live view.

import type { JSX } from 'preact'
import { useLayoutEffect, useState } from 'preact/hooks'
import { navigate } from '../../ui/address'
import { Icon } from '../../ui/Icon'
import { visible } from '../../ui/Text'
import type { Inquiry } from '../useAnswer'
import { Chips } from './Chips'
import { type Ask, linkTo } from './question'
import { TimeMenu } from './TimeMenu'

export function CollectionChoice({ names, current }: { names: string[]; current: string }) {
  return (
    <select
      class="input collection"
      aria-label="Collection"
      value={current}
      onChange={event => navigate(linkTo({ collection: event.currentTarget.value }))}
    >
      {!current && <option value="">Choose a collection</option>}
      {names.map(name => (
        <option key={name} value={name}>
          {visible(name)}
        </option>
      ))}
    </select>
  )
}

export function QuestionBar(props: {
  inquiry: Inquiry
  names: string[]
  ask: Ask
  reload: () => void
}): JSX.Element {
  const { inquiry, ask } = props
  const { question } = inquiry
  const [draft, setDraft] = useState('')
  // After a click, the box must not show a text that was typed but not searched.
  useLayoutEffect(() => setDraft(question.query), [question.query, question.filter])

  function submit(event: Event): void {
    event.preventDefault()
    const query = draft.trim()
    if (query === question.query) props.reload()
    else ask({ query, record: '', tab: '' })
  }

  return (
    <div class="stack question">
      <div class="row">
        <CollectionChoice names={props.names} current={question.collection} />
        <form class="filter" onSubmit={submit}>
          <input
            class="input mono"
            aria-label="Filter"
            placeholder={'words  "a phrase"  field:value  amount > 100  a OR b  -word'}
            autocomplete="off"
            autocapitalize="off"
            spellcheck={false}
            value={draft}
            onInput={event => setDraft(event.currentTarget.value)}
          />
          <button type="submit" class="button">
            <Icon name="search" />
            Search
          </button>
        </form>
        <TimeMenu inquiry={inquiry} ask={ask} />
        <button
          type="button"
          class="button"
          aria-pressed={question.live !== ''}
          onClick={() => ask(question.live ? { live: '' } : { live: 'on', to: '', as_of: '' })}
        >
          <span class="live-dot" />
          Live
        </button>
      </div>
      <Chips question={question} ask={ask} />
    </div>
  )
}
