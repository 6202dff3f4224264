// Puts the verdict of a report into words.

import { resultOf, until } from './answer.js'
import { byId, type Child, counted, element, terms, visible } from './elements.js'
import type { Report } from './report.js'

/** Who shows the report: the page of an evidence file, or the checker. */
export interface Viewer {
  isChecker: boolean
  /** Whether the checker has found HTML around the data that BlockDB does not write. */
  isPageForeign: boolean
}

type Tone = 'good' | 'open' | 'bad' | 'neutral'

const FOREIGN_PAGE =
  'The HTML around the data is not a page that BlockDB writes: it was changed, or it is of a ' +
  'newer version than this checker. Do not rely on what the file shows when you open it. The ' +
  'records below were read from its data.'

/** Replaces the content of the verdict's box. */
export function announce(tone: Tone, heading: string, ...more: Child[]): void {
  const box = byId('verdict')
  box.className = `verdict ${tone}`
  box.replaceChildren(element('h2', heading), element('div', ...more))
}

export function showVerdict(report: Report, viewer: Viewer): void {
  const { verdict, records, detail, complete, log } = report
  const reason = detail !== null && element('p.reason', 'Reason: ', visible(detail))
  const say = (text: string) => element('p', text)
  const signers = (term: string) => terms('keys', [term, fingerprints(report.signers)])
  const foreign = viewer.isPageForeign && element('p.strong', FOREIGN_PAGE)
  const subject =
    records.length === 1 ? 'The record is' : `The ${counted(records.length, 'record')} are`

  switch (verdict) {
    case 'proven':
      return announce(
        foreign ? 'open' : 'good',
        foreign
          ? 'The records are proven, but the page around them is not'
          : 'Proven with your key',
        foreign ||
          say(
            records.length > 0
              ? `${subject} unchanged, and in a log whose signature matches your key.`
              : 'The answer is unchanged, and from a log whose signature matches your key.',
          ),
        complete !== null &&
          element(
            'p',
            element('b', `Complete up to ${until(complete)}.`),
            ` ${resultOf(complete, records.length)} This rests on a signed statement of the operator ` +
              'until it is audited. Compare the question below with yours.',
          ),
        signers('Fingerprint of your key'),
        !viewer.isChecker &&
          element(
            'p.reason',
            'This result comes from a program in the file itself. If you do not trust the sender, ' +
              'check the file with a copy of the BlockDB checker that you have obtained yourself.',
          ),
      )
    case 'needs-key':
      return announce(
        'open',
        'Not proven yet: your key is needed',
        say(
          log === null
            ? 'The file has the form of a receipt or an answer. Only your verifier key can show whether it is genuine.'
            : 'The data matches the key that came with it. Anyone can make such a file with a key ' +
                'of their own, so this proves nothing until you give the key that you trust.',
        ),
        foreign,
        signers('Fingerprint of the key in the file'),
      )
    case 'needs-witnesses':
      return announce(
        'open',
        'Not proven: signatures of witnesses are missing',
        say('Your keys require more witnesses than have signed. Ask the sender for a new file.'),
        reason,
      )
    case 'partial':
      return announce(
        'open',
        'Not proven: a part of the answer is missing',
        say('The file does not show the whole result. Ask the sender for a new file.'),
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
          report.pageHash === null && report.givenKeys.length > 0 && viewer.isChecker
            ? 'The file was changed, or its signature does not match your key. Keep it, and ask its sender.'
            : 'The file was changed or damaged, so its records are not shown. Keep it, and ask its sender.',
        ),
        reason,
      )
    case 'unreadable':
      return announce(
        'bad',
        'Not proven: the file cannot be read',
        say('It is not a receipt, an answer or an evidence file that this page can check.'),
        reason,
      )
  }
}

function fingerprints(list: string[]): Child {
  return list.length > 0 && element('div', ...list.map(it => element('code.fingerprint', it)))
}
