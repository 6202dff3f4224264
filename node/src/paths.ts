// Splits the texts that name fields, by the rules of `libs/verifier/src/document/fields/path.rs`.

import { namesOf } from './arguments.js'

/** Returns the fields of an index. A single string can have several, separated by commas. */
export function indexFieldsOf(fields: unknown): string[] {
  if (typeof fields !== 'string') return namesOf('fields', fields) ?? []
  const paths = ['']
  for (const [token] of fields.matchAll(/\\?./gs)) {
    if (token === ',') paths.push('')
    else paths[paths.length - 1] += token
  }
  return paths.map(path => (endsWithEscape(path.trim()) ? path.trimStart() : path.trim()))
}

function endsWithEscape(text: string): boolean {
  return text.replaceAll('\\\\', '').endsWith('\\')
}

/** Returns the field names in a path that the engine has written, outermost first. */
export function namesIn(path: string): string[] {
  const names = ['']
  if (path === '$empty') return names
  for (const [token] of path.matchAll(/\\[.$\\, -]|./gs)) {
    if (token === '.') names.push('')
    else names[names.length - 1] += token.slice(-1)
  }
  return names
}
