// Finds out whether a transaction can escape from its function, so that other code can use it later. A generator does not
// show what it refers to, so this reads the source of the function.
//
// In case of doubt the answer is yes. If a way is missed, the generator stays unread, and its call of the transaction fails,
// because the transaction has ended.

const WITHOUT_PARAMETER = /^(async)?\s*\(\s*\)\s*=>/
const PARAMETER_AND_CODE = /^[\w\s]*?\(?(\w+)(?:\)\s*(?={)|\)?\s*=>)(.*)/s
const INNER_FUNCTION_OR_END = /=>|\b(function|async|class)\b|$/
const COLLECTION = String.raw`\.collection\([^()]*\)`
/** The start of a call whose result does not refer to the transaction. A query does, until it is read. */
const FINISHED_CALL = String.raw`\.(?:(?!collection|find\(|scan\()\w+|(?:find|scan)\([^()]*\)\.(?:all|first))\(`

/** False only if `body` calls the methods of its transaction and collections itself, and names them nowhere else. */
export function canTransactionEscape(body: Function): boolean {
  const source = String(body)
  if (WITHOUT_PARAMETER.test(source)) return false
  const [, tx, code] = PARAMETER_AND_CODE.exec(source) ?? []
  if (code === undefined || code.includes('[native code]')) return true

  const declaration = new RegExp(
    String.raw`(?:const|let) (\w+) ?= ?${tx}${COLLECTION}(?!\s*\.)`,
    'g',
  )
  const collections = Array.from(code.matchAll(declaration), match => match[1])
  const names = [tx, 'arguments', ...collections].join('|')
  const call = new RegExp(String.raw`\b(?:${names})(?:${COLLECTION})?\s*${FINISHED_CALL}`, 'g')

  // An inner function can run later, so its calls count too.
  const innerStart = code.search(INNER_FUNCTION_OR_END)
  const ownCode = code.slice(0, innerStart).replace(declaration, ' ').replace(call, ' ')
  return new RegExp(String.raw`\b(?:${names})\b`).test(ownCode + code.slice(innerStart))
}
