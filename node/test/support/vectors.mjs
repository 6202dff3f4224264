// Tests a `check` function with every receipt in `tests/vectors`.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import test from 'node:test'

const read = file =>
  readFileSync(new URL(`../../../tests/vectors/${file}`, import.meta.url), 'utf8')

/** Registers the test. `check` must give the verdict that each receipt expects. */
export function testVectors(check) {
  const keys = JSON.parse(read('keys.json'))

  function judge({ receipt, json, keys: name, witnesses_min, since, origin, key }) {
    const bytes = json === undefined ? Buffer.from(receipt, 'base64') : Buffer.from(json)
    try {
      return check(bytes, { verifierKey: keys[name], witnesses: witnesses_min, since, origin, key })
    } catch (error) {
      assert.equal(error.name, 'BlockDBError')
      assert.notEqual(error.code, 'internal', error.message)
      return undefined
    }
  }

  test('check judges every receipt as is written in it', () => {
    const counts = { valid: 0, refused: 0 }
    for (const line of read('receipt.jsonl').trimEnd().split('\n')) {
      const { name, expect, ...receipt } = JSON.parse(line)
      const checked = judge(receipt)
      assert.equal(checked !== undefined, receipt.valid, name)
      counts[receipt.valid ? 'valid' : 'refused']++
      if (checked === undefined) continue
      const { record, assessment, bodyMatches, block = null, since = null, ...verdict } = checked
      assert.equal(assessment.standing, 'proven', name)
      const { root: _, ...expected } = expect
      const { key, seq, revision } = record
      const found = { ...verdict, key, seq, revision, block, since, body_matches: bodyMatches }
      assert.deepEqual(found, expected, name)
    }
    assert.ok(counts.valid >= 20 && counts.refused >= 200, JSON.stringify(counts))
  })
}
