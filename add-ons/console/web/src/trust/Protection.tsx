// The five facts about one collection, and the advice for those that are not complete.

import type { JSX } from 'preact'
import { may, useSession } from '../api/session'
import { link } from '../ui/address'
import { Icon, type IconName } from '../ui/Icon'
import { Age, Badge, Card, Command, Copy, Loaded, type Tone } from '../ui/parts'
import { Removals } from '../ui/Removals'
import { Repair } from '../ui/Repair'
import { Text } from '../ui/Text'
import { useLoad } from '../ui/useLoad'
import {
  type Coverage,
  commandLine,
  EVENTS,
  type Fact,
  type Facts,
  loadFacts,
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
  const load = useLoad(
    signal => loadFacts(client, props.collection, signal),
    [client, props.collection],
    {
      everyMs: INTERVAL_MS,
    },
  )
  return (
    <Card title={<Text text={props.collection} />} aside={load.value && summary(load.value)}>
      <Loaded load={load}>
        {trust => (
          <>
            <ul class="trust-facts">
              {trust.facts.map(fact => (
                <Tile key={fact.name} fact={fact} trust={trust} />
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
                  <Advice key={fact.name} fact={fact} trust={trust} />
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
  const worst = (['failed', 'open'] as const).find(count) ?? 'claimed'
  return <Badge tone={TONES[worst]}>{parts.map(it => it.join(' ')).join(', ')}</Badge>
}

interface FactProps {
  fact: Fact
  trust: Facts & { node: string | null }
}

function Tile({ fact, trust: { size, node } }: FactProps): JSX.Element {
  const hasCopy = fact.state === 'complete' || fact.state === 'partial'
  const { word, tone, icon } = fact.is_local && hasCopy ? LOCAL : STATES[fact.state]
  return (
    <li class={`trust-fact ${tone}`}>
      <span class="trust-mark">
        <Icon name={icon} />
      </span>
      <h3>
        {TITLES[fact.name]}
        {fact.name === 'verified' && node && ` on node ${node}`}
      </h3>
      <p class="trust-state">{word}</p>
      <p class="trust-when">
        {fact.at && (
          <>
            {EVENTS[fact.name]} <Age time={fact.at} />
          </>
        )}
        {fact.state === 'partial' && fact.size !== null && ` · ${percent(fact.size, size)} covered`}
      </p>
    </li>
  )
}

function Advice({ fact, trust }: FactProps): JSX.Element {
  const { access } = useSession()
  const step = useStep({ fact, trust })
  return (
    <div class="trust-advice">
      <dt>{TITLES[fact.name]}</dt>
      <dd>
        <Text text={fact.detail} lengthMax={2000} />
      </dd>
      {step && <dd class="trust-help">{step}</dd>}
      {fact.setting && (
        <dd class="trust-help">
          <div class="command">
            <code class="trust-setting">
              <span class="muted">
                #{' '}
                {may(access, 'operate')
                  ? 'server configuration'
                  : 'ask an operator for this setting'}
                {'\n'}
              </span>
              {fact.setting}
            </code>
            <Copy text={fact.setting} label="Copy the setting" />
          </div>
        </dd>
      )}
    </div>
  )
}

/** The next step for a fact. It is one that this viewer can take, or else it names who can. */
function useStep({ fact, trust }: FactProps): JSX.Element | undefined {
  const { access } = useSession()
  const { collection, folder, node } = trust
  const askFor = (role: string, action: string) => (
    <p>
      Your token may not {action}. Ask a user with the role <code>{role}</code>.
    </p>
  )
  if (fact.name === 'verified') {
    if (fact.state === 'complete') return undefined
    if (hasFailed(fact)) return <Repair node={node} />
    if (!may(access, 'verify', collection)) return askFor('auditor', 'verify this collection')
    // A command can verify in another process or on another node, which Trust would not show.
    return <a href={link('operate', { collection })}>Open the verification</a>
  }
  if (!fact.command) return undefined
  if (folder === null && fact.name === 'signed' && !may(access, 'prove', collection)) {
    return askFor('reader', 'request a checkpoint')
  }
  if (folder === null && fact.name === 'backed_up' && !may(access, 'backup')) {
    return askFor('operator', 'start a backup')
  }
  return (
    <>
      <Command text={commandLine(folder, fact.command)} />
      {access.authenticates && (
        <p class="muted small">
          The command needs your token in <code>BLOCKDB_TOKEN</code>.
        </p>
      )}
    </>
  )
}
