// Joins the user's keys with those of a witness, which come in a file of their own.

/** The first bytes of the keys of witnesses in C2SP signed-note: Ed25519 and ML-DSA-44. */
const WITNESS_KEY_TYPES = [0x04, 0x06]

/** Reads UTF-8, or UTF-16 as Windows PowerShell writes it. */
function decode(bytes: Uint8Array): string {
  const encoding = bytes[0] === 0xff ? 'utf-16le' : bytes[0] === 0xfe ? 'utf-16be' : 'utf-8'
  return new TextDecoder(encoding).decode(bytes)
}

function isWitnessKey(line: string): boolean {
  const [, start] = /^[^+\s]+\+[0-9a-f]{8}\+([\w+/]{4})/.exec(line) ?? []
  return WITNESS_KEY_TYPES.includes(atob(start?.replaceAll('_', '/') ?? '').charCodeAt(0))
}

function linesOf(bytes: Uint8Array): string[] {
  const lines = decode(bytes).split('\n')
  return lines.map(line => line.trim()).filter(line => line !== '' && !line.startsWith('#'))
}

/** Whether a file has the keys of witnesses, and nothing else. */
export function hasOnlyWitnessKeys(bytes: Uint8Array): boolean {
  const lines = linesOf(bytes)
  return lines.length > 0 && lines.every(isWitnessKey)
}

/** Whether a file requires the signature of a witness, but has the key of none. */
export function lacksWitnessKeys(bytes: Uint8Array): boolean {
  const lines = linesOf(bytes)
  return lines.some(line => /^witnesses\s+[1-9]/.test(line)) && !lines.some(isWitnessKey)
}

export function joinKeys(keys: Uint8Array, witnessFiles: Uint8Array[]): Uint8Array {
  if (witnessFiles.length === 0) return keys
  const known = linesOf(keys)
  const added = new Set(witnessFiles.flatMap(linesOf).filter(line => !known.includes(line)))
  return new TextEncoder().encode(`${[...added].join('\n')}\n${decode(keys)}`)
}
