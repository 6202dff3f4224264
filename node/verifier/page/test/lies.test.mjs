// Drops the evidence files of a lying server on the checker, with the file of the auditor.

import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { assertFits, LIES } from '../../../test/support/lies.mjs'
import { blockdb, choose, close, read, withPage, write } from './browser.mjs'

after(close)

// The cases have the data of evidence files without a page.
blockdb('--db', 'data', 'create', 'any')
blockdb('--db', 'data', 'insert', 'any', '{}')
blockdb('--db', 'data', 'evidence', 'any', '-o', 'any.html')
const paged = data => read('any.html').replace(/^blockdb\/evidence@\d\n[^<]*/m, () => data)

// This reader enters no query, and a page takes no audit. So it must show what its reader has to compare.
const SHOWN = {
  StatesFalsely: /operator's signed word/,
  Withholds: /others may match/,
  AnswersForOtherCollection: /accounts/,
}

for (const each of LIES.filter(({ kind }) => kind === 'evidence')) {
  const { lie, demand, file, keys } = each
  test(`the checker shows what a ${demand} needs for the server ${lie}`, () =>
    withPage('checker.html', async page => {
      await choose(page, 'file', write('case.html', paged(file)))
      const state = await choose(page, 'key', write('auditor.key', keys))
      const text = await page.locator('main').innerText()
      if (['open', 'other-history', 'invalid'].includes(state)) return assertFits('refusal', each)
      assert.equal(state, demand === 'disclosure' ? 'warned' : 'proven')
      if (lie in SHOWN) return assert.match(text, SHOWN[lie])
      assertFits(/erased/.test(text) ? 'disclosure' : 'success', each)
    }))
}
