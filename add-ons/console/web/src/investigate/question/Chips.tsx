// Everything that narrows the question, each part with a button that removes it.

import type { ComponentChildren, JSX } from 'preact'
import { Icon } from '../../ui/Icon'
import { Text, visible } from '../../ui/Text'
import { Value } from '../Value'
import { type Condition, comparison, filterText, opposite, readConditions } from './conditions'
import { labelOf } from './fields'
import { type Ask, type Question, timeField } from './question'
import { shortMoment } from './TimeMenu'

const NOTHING = { query: '', filter: '', from: '', to: '', as_of: '', revisions: '' }

function Chip(props: { name: string; remove: () => void; children: ComponentChildren }) {
  return (
    <li class="chip">
      <span class="chip-text">{props.children}</span>
      <button type="button" aria-label={`Remove ${visible(props.name)}`} onClick={props.remove}>
        <Icon name="close" />
      </button>
    </li>
  )
}

export function Chips({ question, ask }: { question: Question; ask: Ask }): JSX.Element | null {
  const { query, filter, from, to, as_of, revisions } = question
  if (!(query || filter || from || to || as_of || revisions)) return null
  const conditions = readConditions(filter)
  const replace = (index: number, ...others: Condition[]) =>
    ask({ filter: filterText(conditions.toSpliced(index, 1, ...others)) })
  return (
    <ul class="row chips" aria-label="Conditions">
      {query && (
        <Chip name="the search" remove={() => ask({ query: '' })}>
          Search{' '}
          <b>
            <Text text={query} lengthMax={80} />
          </b>
        </Chip>
      )}
      {conditions.map((condition, index) => {
        const [parts, inverted] = [comparison(condition), opposite(condition)]
        const name = condition[0] === '$words' ? 'words' : labelOf(condition[0])
        return (
          <Chip key={index} name={`the condition on ${name}`} remove={() => replace(index)}>
            <Text text={name} lengthMax={60} />{' '}
            {parts && inverted && (
              <button
                type="button"
                class="link"
                title="Invert this condition"
                onClick={() => replace(index, inverted)}
              >
                {parts.isEqual ? 'is' : 'is not'}
              </button>
            )}{' '}
            <b>
              <Value value={parts ? parts.value : condition[1]} lengthMax={80} />
            </b>
          </Chip>
        )
      })}
      {(from || to) && (
        <Chip name="the time range" remove={() => ask({ from: '', to: '' })}>
          <Text text={labelOf(timeField(question)) || 'Stored'} lengthMax={60} />
          {from && (
            <>
              {' '}
              from{' '}
              <b>
                <Text text={shortMoment(from, question.zone)} />
              </b>
            </>
          )}
          {to && (
            <>
              {' '}
              before{' '}
              <b>
                <Text text={shortMoment(to, question.zone)} />
              </b>
            </>
          )}
          {question.time_zone && ` in ${question.zone}`}
        </Chip>
      )}
      {as_of && (
        <Chip name="the point in time" remove={() => ask({ as_of: '' })}>
          As it was at{' '}
          <b>
            <Text text={shortMoment(as_of, question.zone)} />
          </b>
        </Chip>
      )}
      {revisions && (
        <Chip name="old revisions" remove={() => ask({ revisions: '' })}>
          With <b>old revisions</b>
        </Chip>
      )}
      <li>
        <button type="button" class="button quiet small" onClick={() => ask(NOTHING)}>
          Clear all
        </button>
      </li>
    </ul>
  )
}
