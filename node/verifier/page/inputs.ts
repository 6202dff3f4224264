// Connects the fields of a page and dropped files with its session.

import { withOffsets } from './days.js'
import { byId, visible } from './elements.js'
import { hasOnlyWitnessKeys, lacksWitnessKeys } from './keys.js'
import type { Session } from './session.js'
import { examine } from './verifier.js'

/** The verifier refuses longer files, so more is not read. See `FILE_BYTES_MAX` in `add-ons/evidence`. */
const FILE_BYTES_MAX = 64 << 20

export async function bytesOf(file: Blob): Promise<Uint8Array> {
  if (file.size > FILE_BYTES_MAX) {
    throw new RangeError(`the file has ${file.size} bytes, the limit is ${FILE_BYTES_MAX}`)
  }
  return new Uint8Array(await file.arrayBuffer())
}

/** Lets the button `choose-NAME` open a dialog, and calls `take` for each chosen file. */
export function fileField(name: string, take: (file: File) => void): void {
  const input = byId<HTMLInputElement>(`${name}-input`)
  byId(`choose-${name}`).addEventListener('click', () => input.click())
  input.addEventListener('change', () => {
    const files = [...(input.files ?? [])]
    // Otherwise the same file could not be chosen again after a change.
    input.value = ''
    for (const file of files) take(file)
  })
}

/**
 * Connects the fields for the key. The text or the file counts, whichever came last. A file with only the keys of a
 * witness is added to it. Returns the taker of key files.
 */
export function keyFields(session: Session): (file: File) => void {
  const text = byId<HTMLTextAreaElement>('key')
  // A browser can restore an earlier text, which the user has not given for this file.
  text.value = ''
  text.addEventListener('input', () => {
    byId('key-name').replaceChildren()
    session.setKeys(Promise.resolve(new TextEncoder().encode(text.value)))
  })
  const take = (file: File) => {
    const bytes = bytesOf(file)
    session.addKeyFile(bytes)
    // The session reports a file that cannot be read.
    void bytes
      .then(hasOnlyWitnessKeys, () => false)
      .then(isOfWitness => {
        if (isOfWitness) return byId('witness-names').append(' + ', visible(file.name))
        text.value = ''
        byId('key-name').replaceChildren(visible(file.name))
      })
  }
  fileField('key', take)
  return take
}

/** Connects the fields for what the reader has asked for. */
export function askedFields(session: Session): void {
  const inputs = [...byId('asked').querySelectorAll('input')]
  for (const input of inputs) {
    input.value = ''
    input.addEventListener('input', () => {
      const fields = Object.fromEntries(inputs.map(it => [it.name, it.value.trim()]))
      session.setAsked(withOffsets(fields))
    })
  }
}

/** Calls `take` for each file that is dropped on the page. The browser would otherwise open the file and run its code. */
export function onDrop(take: (file: File, isOnKey: boolean) => void): void {
  addEventListener('dragover', event => event.preventDefault())
  addEventListener('drop', event => {
    const files = [...(event.dataTransfer?.files ?? [])]
    if (files.length === 0 && event.target === byId('key')) return
    event.preventDefault()
    const isOnKey = event.target instanceof Node && byId('key-card').contains(event.target)
    for (const file of files) take(file, isOnKey && files.length === 1)
  })
}

/** Whether a file contains verifier keys. The session reports a file that cannot be read. */
export async function hasKeys(file: File): Promise<boolean> {
  const areKeys = async (bytes: Uint8Array) =>
    hasOnlyWitnessKeys(bytes) ||
    lacksWitnessKeys(bytes) ||
    (await examine(bytes, new Uint8Array())).givenKeys.length > 0
  return bytesOf(file)
    .then(areKeys)
    .catch(() => false)
}
