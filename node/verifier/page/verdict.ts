// Displays the verdict of a report.

import { resultOf } from './answer.js'
import { byId, type Child, element, escapedJson, readableTime, terms, visible } from './elements.js'
import type { Point, Report } from './report.js'

type Tone = 'good' | 'open' | 'bad' | 'neutral'

/** Replaces the content of the verdict's box. */
export function announce(tone: Tone, heading: Child, ...more: Child[]): void {
  const box = byId('verdict')
  box.className = `verdict ${tone}`
  box.replaceChildren(element('h2', heading), element('div', ...more))
}

export function showVerdict(report: Report, isChecker: boolean): void {
  const { verdict, detail, log, points } = report
  const reason = detail !== null && element('p.reason', 'Reason: ', visible(detail))
  const say = (text: string) => element('p', text)
  const signers = (term: string) => terms('keys', [term, fingerprints(report.signers)])
  const findings = () => [
    question(report),
    claims(report, isChecker),
    signers('Fingerprint of your key'),
  ]

  switch (verdict) {
    case 'proven':
      return announce('good', 'Proven with your key', ...findings())
    case 'warned':
      return announce(
        'open',
        visible(sentence(detail ?? '')),
        say('All that your key file requires is proven.'),
        ...findings(),
      )
    case 'open':
      return announce(
        'open',
        points.some(it => it.topic === 'page' && it.standing !== 'proven')
          ? 'Not proven: the page was changed, or is newer than this checker'
          : 'Not proven: a required proof is missing',
        element('p.strong', visible(sentence(detail ?? ''))),
        ...(points.length > 0 ? findings() : []),
      )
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
function question({ complete, log, records }: Report): Child {
  // The sentence about the completeness of a period has its question.
  if (complete === null || complete.isPeriod || log === null) return null
  // A long filter would push the rest of the verdict from the screen.
  const filter =
    complete.filter.length > 200
      ? 'the filter below'
      : element('code', element('bdi', escapedJson(complete.filter)))
  const result = resultOf(complete, records.length)
  const sum = complete.sum !== null && ` Their sum is ${complete.sum[1]}.`
  const parts = [
    'The sender has queried ',
    element('code', visible(log.collection)),
    ' for ',
    filter,
  ]
  return element('p', ...parts, `. According to the file: ${result}`, sum)
}

/** What is proven, and what is not. */
function claims({ points, records, detail, verdict }: Report, isChecker: boolean): HTMLElement {
  const item = (lead: string, ...rest: Child[]) => element('li', element('b', lead), ' ', ...rest)
  const shown = ({ topic, standing, label, text }: Point) =>
    item(
      sentence(topic),
      standing !== 'proven' && element('span.tag', label),
      ' ',
      verdict !== 'proven' && text === detail ? 'See above.' : visible(sentence(text)),
    )
  const proven = points.filter(it => it.standing === 'proven').map(shown)
  const open = [
    ...points.filter(it => it.standing !== 'proven').map(shown),
    records.some(record => record.hasStamp) &&
      item('Time stamp.', 'The file has one. Only the command “blockdb check” verifies it.'),
    item('Truth.', 'A record shows what an account has stored, not that it happened.'),
    !isChecker &&
      item(
        'This page.',
        'It came with the file. If you do not trust the sender, use your own copy of the checker.',
      ),
  ]
  return element(
    'div.claims',
    element('section', element('h3', 'What is proven here'), element('ul', ...proven)),
    element('section', element('h3', 'What is not proven'), element('ul', ...open)),
  )
}

/** A text of the verifier as a sentence, with readable times. */
function sentence(text: string): string {
  const readable = text
    .replace(/\d{4}-\d\d-\d\dT[\d:.]+Z/g, readableTime)
    .replace(/`(.*?)`/g, '“$1”')
  return `${readable.charAt(0).toUpperCase()}${readable.slice(1)}.`
}

function fingerprints(list: string[]): Child {
  return list.length > 0 && element('div', ...list.map(it => element('code.fingerprint', it)))
}
