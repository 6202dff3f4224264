// The view Trust: for each collection, what protects it, what is missing, and what helps.

import './trust.css'
import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { useSession } from '../api/session'
import { counted } from '../ui/format'
import { Empty } from '../ui/parts'
import { ForAuditors } from './ForAuditors'
import { Protection } from './Protection'

/** Each shown collection causes a request, so a long list is shown in parts. */
const PART = 10

export function Trust(): JSX.Element {
  const { access } = useSession()
  const [search, setSearch] = useState('')
  const [shown, setShown] = useState(PART)
  const all = access.collections.map(it => it.name)
  const names = all.filter(name => name.toLowerCase().includes(search.trim().toLowerCase()))
  return (
    <div class="page">
      <div class="row">
        <div>
          <h1>Trust</h1>
          <p class="muted">
            What the server claims about itself. Your browser has checked none of it.
          </p>
        </div>
        {all.length > PART && (
          <input
            class="input push"
            type="search"
            aria-label="Find a collection"
            placeholder="Find a collection"
            value={search}
            onInput={event => setSearch(event.currentTarget.value)}
          />
        )}
      </div>
      <ForAuditors />
      {names.slice(0, shown).map((name, index) => (
        <Protection key={name} collection={name} isOpen={index === 0} />
      ))}
      {names.length > shown && (
        <p class="loading">
          {counted(names.length - shown, 'more collection')}
          <button type="button" class="button small" onClick={() => setShown(shown + PART)}>
            Show more
          </button>
        </p>
      )}
      {names.length === 0 && (
        <div class="card">
          {all.length > 0 ? (
            <Empty title="No collection has such a name" />
          ) : (
            <Empty title="No collections" icon="shield">
              <p>
                The database has none that you may see. <code>blockdb import</code> creates one from
                a file.
              </p>
            </Empty>
          )}
        </div>
      )}
    </div>
  )
}
