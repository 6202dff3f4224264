// Builds elements. Text only ever becomes text nodes, so no data can be markup.

export type Child = Node | string | null | false

/** Characters that a browser hides or that reorder text, and blanks at the ends of a text. */
const HIDDEN = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}]|^\s|\s$/gu

/** Returns an element of the page's own markup. */
export function byId<T extends HTMLElement = HTMLElement>(id: string): T {
  const found = document.getElementById(id)
  if (found === null) throw new Error(`the page has no element "${id}"`)
  return found as T
}

/** Creates an element from a tag with optional classes, such as `p.note`. */
export function element(name: string, ...children: Child[]): HTMLElement {
  const [tag, ...classes] = name.split('.')
  const made = document.createElement(tag as string)
  if (classes.length > 0) made.className = classes.join(' ')
  for (const child of children) if (child) made.append(child)
  return made
}

/** Shows text from others, with the code of each hidden character. `hasLines` keeps line breaks inside the text. */
export function visible(text: string, hasLines = false): HTMLElement {
  const shown = element('bdi')
  let end = 0
  for (const { 0: found, index } of text.matchAll(HIDDEN)) {
    if (hasLines && found === '\n' && index > 0 && index < text.length - 1) continue
    const code = (found.codePointAt(0) as number).toString(16).toUpperCase().padStart(4, '0')
    shown.append(text.slice(end, index), element('span.code-point', `U+${code}`))
    end = index + found.length
  }
  shown.append(text.slice(end))
  return shown
}

/** Writes the hidden characters of JSON as escapes. The result is the same JSON, in a single text node. */
export function escapedJson(json: string): string {
  const escape = (unit: string) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`
  return json.replace(HIDDEN, found => found.split('').map(escape).join(''))
}

/** A list of terms and their values. Terms without a value are left out. */
export function terms(classes: string, ...pairs: [term: string, value: Child][]): HTMLElement {
  const given = pairs.filter(([, value]) => value)
  const rows = given.map(([term, value]) =>
    element('div', element('dt', term), element('dd', value)),
  )
  return element(`dl.${classes}`, ...rows)
}

/** A time of RFC 3339 in a form that is easier to read. Other text is returned unchanged. */
export function readableTime(time: string): string {
  return time.replace(/^(\d{4}-\d\d-\d\d)T([\d:]{8})(?:\.0+|(\.\d+))?Z$/, '$1 $2$3 UTC')
}

/** A count with its noun, such as `1 record` or `1,200 records`. */
export function counted(count: number, noun: string): string {
  return `${count.toLocaleString('en')} ${noun}${count === 1 ? '' : 's'}`
}
