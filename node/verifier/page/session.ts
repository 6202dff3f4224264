// The state of a page: a file, the user's keys, and the report for both. Nothing is stored or sent.

import { answerSection } from './answer.js'
import { byId, counted, element, visible } from './elements.js'
import { hasOnlyWitnessKeys, joinKeys, lacksWitnessKeys } from './keys.js'
import { recordList } from './records.js'
import type { Asked, Report } from './report.js'
import { selection, signedLog } from './scope.js'
import { announce, showVerdict } from './verdict.js'
import { examine } from './verifier.js'

const NOTHING = new Uint8Array()
const WITNESS_KEYS_ADVICE =
  'Your key file requires a witness. Also choose the file with the keys of the witness, which you get from its owner.'

export class Session {
  /** The hashes of the pages that BlockDB writes. Only the checker has them: a page cannot vouch for itself. */
  readonly #knownPages: string | undefined
  #file: Promise<Uint8Array> | undefined
  #keys: Promise<Uint8Array> = Promise.resolve(NOTHING)
  #witnessFiles: Promise<Uint8Array[]> = Promise.resolve([])
  #asked: Asked = {}
  /** Counts changes, so that the result of an earlier check is dropped. */
  #version = 0

  constructor(knownPages?: string) {
    this.#knownPages = knownPages
  }

  setFile(file: Promise<Uint8Array>): void {
    this.#file = file
    void this.#check()
  }

  setKeys(keys: Promise<Uint8Array>): void {
    this.#keys = keys
    void this.#check()
  }

  /** A file with only the keys of a witness is added to the user's keys. Any other file replaces them. */
  addKeyFile(file: Promise<Uint8Array>): void {
    const earlierKeys = this.#keys
    // The check below reports a file that cannot be read.
    const isOfWitness = file.then(hasOnlyWitnessKeys, () => false)
    this.#witnessFiles = this.#witnessFiles.then(async files =>
      (await isOfWitness) ? [...files, await file] : files,
    )
    this.setKeys(isOfWitness.then(it => (it ? earlierKeys : file)))
  }

  setAsked(asked: Asked): void {
    this.#asked = asked
    void this.#check()
  }

  async #check(): Promise<void> {
    const version = ++this.#version
    // The earlier verdict must not stay visible, whatever happens next.
    document.body.dataset['state'] = 'checking'
    byId('report').replaceChildren()
    if (this.#file) announce('neutral', 'Checking…')
    try {
      const file = (await this.#file) ?? NOTHING
      const keys = joinKeys(await this.#keys, await this.#witnessFiles)
      const report = await examine(keys, file, this.#knownPages, this.#asked)
      if (version === this.#version) this.#show(report, lacksWitnessKeys(keys))
    } catch (error) {
      if (version !== this.#version) return
      const advice = 'Use a current browser, or the command “blockdb check”.'
      const reason = element('p.reason', 'Reason: ', visible(String(error)))
      announce('bad', 'Not proven: the check could not run', element('p', advice), reason)
      document.body.dataset['state'] = 'failed'
    }
  }

  #show(report: Report, needsWitnessKeys: boolean): void {
    const { complete, keyError, log, remarks, records } = report
    byId('key').setAttribute('aria-invalid', String(keyError !== null))
    const fault = needsWitnessKeys
      ? [WITNESS_KEYS_ADVICE]
      : ['This is not a verifier key: ', visible(keyError ?? '')]
    byId('key-error').replaceChildren(...(keyError === null ? [] : fault))
    if (!this.#file) {
      document.body.dataset['state'] = 'empty'
      return
    }
    const isChecker = this.#knownPages !== undefined
    showVerdict(report, isChecker)
    if (!isChecker) {
      const title = log && [`${counted(records.length, 'record')} from `, visible(log.collection)]
      byId('title').replaceChildren(...(title ?? ['Evidence file']))
      document.title = `Evidence: ${byId('title').textContent}`
    }
    if (log !== null) {
      const sections = [
        complete !== null && answerSection(report, complete, log),
        remarks !== null && selection(remarks, complete !== null),
        records.length > 0 && recordList(report),
        signedLog(log),
      ]
      byId('report').append(...sections.filter(section => section !== false))
    }
    document.body.dataset['state'] = report.verdict
  }
}
