// Finds out whether a transaction can escape from its function, so that a generator can use it later. A generator does not
// show what it refers to, so this reads the source of the function.
//
// If a way is missed, the generator stays unread, and its call of the transaction fails, because the transaction has ended.

const COMMENT = /\/\*.*?\*\/|(?<=^|\s)\/\/[^\n]*/gs
const WITHOUT_PARAMETER = /^(async)?\s*\(\s*\)\s*=>/
const PARAMETER_AND_CODE = /^[\w\s]*?\(?(\w+)(?:\)\s*(?={)|\)?\s*=>)(.*)/s
/** After this, code may belong to an inner function, which can run later. The part with `*` is a generator method. */
const INNER_FUNCTION = /=>|\b(function|async|class)\b|[{,]\s*\*|$/
/** After this, an `await` may belong to an inner function. */
const INNER_ASYNC_FUNCTION = /\basync\b|$/

const COLLECTION = String.raw`\s*\.collection\([^()]*\)`
/** A query refers to its transaction until it is read. The results of other methods do not. */
const FINISHED_METHOD = String.raw`(?!collection|find\(|scan\()\w+|(?:find|scan)\([^()]*\)\s*\.(?:all|first)`

/** Other code cannot get the transaction, only functions that `body` awaits get it, or any code can get it. */
export type Escape = 'none' | 'toAwaitedHelpers' | 'possible'

/** Returns which other code can get the transaction of `body`, or one of its collections or queries. */
export function escapeFrom(body: Function): Escape {
  const source = String(body).replace(COMMENT, ' ')
  if (WITHOUT_PARAMETER.test(source)) return 'none'
  const [, tx, code] = PARAMETER_AND_CODE.exec(source) ?? []
  if (code === undefined || code.includes('[native code]')) return 'possible'

  const declaration = everyMatch(String.raw`(?:const|let) (\w+) ?= ?${tx}${COLLECTION}(?!\s*\.)`)
  const collections = Array.from(code.matchAll(declaration), match => match[1])
  const handle = String.raw`\b(?:${[tx, 'arguments', ...collections].join('|')})\b`
  const call = String.raw`${handle}(?:${COLLECTION})?\s*\.(?:${FINISHED_METHOD})\(`
  const helperCall = String.raw`[\w$.]+\([^()]*?${handle}(?=\s*[,)])`

  let rest = code.replace(declaration, ' ')
  rest = removeBefore(INNER_ASYNC_FUNCTION, rest, String.raw`\bawait\s+${call}`)
  rest = removeBefore(INNER_FUNCTION, rest, String.raw`${call}|\b${tx}\.id\b`)
  if (!new RegExp(handle).test(rest)) return 'none'
  rest = removeBefore(INNER_ASYNC_FUNCTION, rest, String.raw`\bawait\s+${helperCall}`)
  return new RegExp(handle).test(rest) ? 'possible' : 'toAwaitedHelpers'
}

function everyMatch(pattern: string): RegExp {
  return new RegExp(pattern, 'g')
}

/** Removes the matches of `pattern` from the part of `code` before the first match of `end`. */
function removeBefore(end: RegExp, code: string, pattern: string): string {
  const length = code.search(end)
  return code.slice(0, length).replace(everyMatch(pattern), ' ') + code.slice(length)
}
