// Steps of a user in the view Investigate.

import { settled } from './harness.mjs'

export function button(page, name) {
  return page.getByRole('button', { name, exact: true })
}

/** Opens the address of a question, and waits for its answer. */
export async function ask(page, question) {
  await page.evaluate(
    async fragment => {
      location.hash = fragment
      await new Promise(requestAnimationFrame)
      await new Promise(requestAnimationFrame)
    },
    `investigate?${new URLSearchParams(question)}`,
  )
  await settled(page)
}

/** Types a filter, and waits for its answer. */
export async function search(page, filter) {
  await page.getByLabel('Filter').fill(filter)
  await page.keyboard.press('Enter')
  await settled(page)
}

/** Waits until the answer is complete and has this heading, such as `5 records`. */
export async function counts(page, heading) {
  await page.getByRole('heading', { name: heading, exact: true }).waitFor()
  await settled(page)
}

/** The texts in a column of the table. */
export function cells(page, column) {
  return page.locator('.results table').evaluate((table, column) => {
    const [head, ...rows] = [...table.rows].map(row =>
      [...row.cells].map(it => it.textContent.trim()),
    )
    if (!head.includes(column)) throw new Error(`there is no column ${column} in ${head}`)
    return rows.map(row => row[head.indexOf(column)])
  }, column)
}
