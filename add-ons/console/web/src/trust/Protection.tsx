// The five facts about one collection, and the advice for those that are not complete.

import type { JSX } from 'preact'
import { collectionPath } from '../api/client'
import { may, useSession } from '../api/session'
import { Icon, type IconName } from '../ui/Icon'
import { Age, Badge, Card, Command, Copy, Loaded, type Tone } from '../ui/parts'
import { Removals } from '../ui/Removals'
import { Text } from '../ui/Text'
import { useLoad } from '../ui/useLoad'
import {
  type Coverage,
  commandLine,
  type Fact,
  type Facts,
  percent,
  type Standing,
  TITLES,
} from './facts'

const INTERVAL_MS = 10_000

/** Nothing here was checked in the browser, so nothing is green. */
const STATES: Record<Coverage, { word: string; tone: Tone; icon: IconName }> = {
  complete: { word: 'Up to date', tone: 'neutral', icon: 'check' },
  partial: { word: 'Behind', tone: 'neutral', icon: 'clock' },
  missing: { word: 'Missing', tone: 'warn', icon: 'warning' },
  failed: { word: 'Failed', tone: 'bad', icon: 'warning' },
  unknown: { word: 'Not known', tone: 'neutral', icon: 'minus' },
}

const LOCAL = { word: 'On this disk', tone: 'warn', icon: 'warning' } as const

const TONES: Record<Standing, Tone> = { claimed: 'neutral', open: 'warn', failed: 'bad' }

export function Protection(props: { collection: string; isOpen: boolean }): JSX.Element {
  const { client, access } = useSession()
  const path = collectionPath(props.collection, 'trust')
  const load = useLoad(signal => client.json<Facts>(path, { signal }), [client, path], {
    everyMs: INTERVAL_MS,
  })
  return (
    <Card title={<Text text={props.collection} />} aside={load.value && summary(load.value)}>
      <Loaded load={load}>
        {trust => (
          <>
            <ul class="trust-facts">
              {trust.facts.map(fact => (
                <Tile key={fact.name} fact={fact} size={trust.size} />
              ))}
            </ul>
            {may(access, 'read', props.collection) && (
              <div class="trust-removals">
                <Removals collection={props.collection} version={trust.size} />
              </div>
            )}
            <details class="trust-details" open={props.isOpen || trust.facts.some(hasFailed)}>
              <summary>What this means, and what helps</summary>
              <dl>
                {trust.facts.map(fact => (
                  <Advice key={fact.name} fact={fact} folder={trust.folder} />
                ))}
              </dl>
            </details>
          </>
        )}
      </Loaded>
    </Card>
  )
}

function hasFailed(fact: Fact): boolean {
  return fact.state === 'failed'
}

function summary({ assessment }: Facts): JSX.Element {
  const count = (standing: Standing) =>
    assessment.requirements.filter(it => it.standing === standing).length
  const parts = [
    [count('failed'), 'failed'],
    [count('open'), 'open'],
    [count('claimed'), 'claimed by the server'],
  ].filter(([count]) => count !== 0)
  return <Badge tone={TONES[assessment.standing]}>{parts.map(it => it.join(' ')).join(', ')}</Badge>
}

function Tile({ fact, size }: { fact: Fact; size: number }): JSX.Element {
  const { word, tone, icon } = fact.is_local && !hasFailed(fact) ? LOCAL : STATES[fact.state]
  return (
    <li class={`trust-fact ${tone}`}>
      <span class="trust-mark">
        <Icon name={icon} />
      </span>
      <h3>{TITLES[fact.name]}</h3>
      <p class="trust-state">{word}</p>
      <p class="trust-when">
        {fact.at && <Age time={fact.at} />}
        {fact.state === 'partial' && fact.size !== null && ` · ${percent(fact.size, size)} covered`}
      </p>
    </li>
  )
}

function Advice({ fact, folder }: { fact: Fact; folder: string | null }): JSX.Element {
  return (
    <div class="trust-advice">
      <dt>{TITLES[fact.name]}</dt>
      <dd>
        <Text text={fact.detail} lengthMax={2000} />
      </dd>
      {fact.command && (
        <dd class="trust-help">
          <Command text={commandLine(folder, fact.command)} />
        </dd>
      )}
      {fact.setting && (
        <dd class="trust-help">
          <div class="command">
            <code class="trust-setting">
              <span class="muted"># server configuration{'\n'}</span>
              {fact.setting}
            </code>
            <Copy text={fact.setting} label="Copy the setting" />
          </div>
        </dd>
      )}
    </div>
  )
}
