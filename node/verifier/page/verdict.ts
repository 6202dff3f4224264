// Displays the verdict of a report.

import { resultOf } from './answer.js'
import { byId, type Child, element, escapedJson, readableTime, terms, visible } from './elements.js'
import { periodOf } from './filter.js'
import type { Line, Report } from './report.js'

type Tone = 'good' | 'open' | 'bad' | 'neutral'

/** Replaces the content of the verdict's box. */
export function announce(tone: Tone, heading: Child, ...more: Child[]): void {
  const box = byId('verdict')
  box.className = `verdict ${tone}`
  box.replaceChildren(element('h2', heading), element('div', ...more))
}

export function showVerdict(report: Report, isChecker: boolean): void {
  const { verdict, detail, log, lines } = report
  const reason = detail !== null && element('p.reason', 'Reason: ', visible(detail))
  const say = (text: string) => element('p', text)
  const signers = (term: string) => terms('keys', [term, fingerprints(report.signers)])
  const findings = () => [
    claims(lines),
    question(report),
    footnote(report, isChecker),
    signers('Fingerprint of your key'),
  ]

  switch (verdict) {
    case 'proven':
      return announce('good', 'Proven with your key', ...findings())
    case 'warned':
      return announce('open', 'Proven only with the warning below', ...findings())
    case 'open':
      return announce(
        'open',
        lines.some(it => it.topic === 'page' && it.rank !== 'proven')
          ? 'Not proven: the page was changed, or is newer than this checker'
          : 'Not proven: a required proof is missing',
        ...(lines.length > 0 ? findings() : [element('p.strong', visible(sentence(detail ?? '')))]),
      )
    case 'other-query':
      return announce(
        'open',
        'Not proven: this is not what you have asked for',
        element('p.strong', visible(sentence(detail ?? ''))),
        say(
          'This is not a sign of forgery. If the period differs only by some hours, enter the time ' +
            'zone in which its days begin. Otherwise ask the sender for the right file.',
        ),
      )
    case 'unclear':
      return announce('open', 'Not checked: complete what you have asked for', reason)
    case 'needs-key':
      return announce(
        'open',
        'Not proven yet: your key is needed',
        say(
          log === null
            ? 'The file has the form of a receipt or a completeness proof. Only your verifier key can show whether it is genuine.'
            : 'The data matches the key that came with it. Anyone can make such a file with a key ' +
                'of their own, so this proves nothing until you give the key that you trust.',
        ),
        detail !== null && element('p.strong', visible(sentence(detail))),
        signers('Fingerprint of the key in the file'),
      )
    case 'other-history':
      return announce(
        'bad',
        'Not proven: the log contradicts your checkpoint',
        say(
          'Your key has signed this file, but its log does not continue the checkpoint in your key ' +
            'file. Keep both files, and ask the operator of the database.',
        ),
        reason,
      )
    case 'other-key':
      return announce(
        'bad',
        'Not proven: the file does not match your key',
        say(
          'The file is of another database, its key is newer than yours, or it is forged. Ask the ' +
            'operator of the database for the current key, over a channel that you trust.',
        ),
        terms(
          'keys',
          ['Fingerprint of your key', fingerprints(report.givenKeys)],
          ['Fingerprint of the key in the file', fingerprints(report.signers)],
        ),
        reason,
      )
    case 'invalid':
      return announce(
        'bad',
        'Not proven: the check has failed',
        say(
          report.remarks === null && report.givenKeys.length > 0 && isChecker
            ? 'The file was changed, or it does not match your key or your checkpoint. Keep it, and ask its sender.'
            : 'The file was changed or damaged, so its records are not shown. Keep it, and ask its sender.',
        ),
        reason,
      )
    case 'unreadable':
      return announce(
        'bad',
        'Not proven: the file cannot be read',
        say(
          'It is not a receipt, a completeness proof or an evidence file that this page can check.',
        ),
        reason,
      )
  }
}

/** The question of a file that claims to be complete, and its result. */
function question(report: Report): Child {
  const { complete, log } = report
  // The sentence about the completeness of a period has its question.
  if (complete === null || complete.isPeriod || log === null) return null
  // A long filter would push the rest of the verdict from the screen.
  const filter =
    complete.filter.length > 200
      ? 'the filter below'
      : element('code', element('bdi', escapedJson(complete.filter)))
  const period = periodOf(complete.filter)
  const result = resultOf(report, complete)
  const sum = complete.sum !== null && ` Their sum is ${complete.sum[1]}.`
  const parts = [
    `The sender has queried ${complete.form === 'history' ? 'all' : 'only the newest'} revisions of `,
    element('code', visible(log.collection)),
    ...(period === null ? [' for ', filter] : [' in which ', visible(period)]),
  ]
  return element('p', ...parts, `. According to the file: ${result}`, sum)
}

const TAGS: Record<Line['rank'], [tone: string, label: string]> = {
  failed: ['bad', 'Failed'],
  missing: ['bad', 'Not proven'],
  warning: ['open', 'Warning'],
  note: ['plain', 'Note'],
  proven: ['plain', 'Proven'],
}

/** The advice to remember a collection. The reader of a page does not have this command. */
const COMMAND_ADVICE = / \(`blockdb auditor init`[^)]*\)/

/** One line for each topic. The facts about this file come first. Only problems stand out. */
function claims(lines: Line[]): HTMLElement {
  const item = ({ rank, text }: Line) => {
    const [tone, label] = TAGS[rank]
    return element(
      tone === 'plain' ? 'li' : 'li.strong',
      element(`span.tag.${tone}`, label),
      ' ',
      visible(sentence(text.replace(COMMAND_ADVICE, '; ask an auditor for a key file'))),
    )
  }
  return element('ul.claims', ...lines.map(item))
}

/** What holds for every file. */
function footnote(report: Report, isChecker: boolean): HTMLElement {
  const limits = [
    report.footnote,
    'a record shows what was stored, not that it is true',
    report.records.some(it => it.hasStamp) && 'only `blockdb check` verifies the time stamp',
    !isChecker &&
      'this page came with the file, so use your own checker if you distrust the sender',
  ]
  return element('p.reason', visible(sentence(`as always: ${limits.filter(Boolean).join('; ')}`)))
}

/** A text of the verifier as a sentence, with readable times. */
function sentence(text: string): string {
  const readable = text
    .replace(/\d{4}-\d\d-\d\dT[\d:.]+Z/g, time => readableTime(time.replace(/\.\d+/, '')))
    .replace(/`(.*?)`/g, '“$1”')
  return `${readable.charAt(0).toUpperCase()}${readable.slice(1)}.`
}

function fingerprints(list: string[]): Child {
  return list.length > 0 && element('div', ...list.map(it => element('code.fingerprint', it)))
}
