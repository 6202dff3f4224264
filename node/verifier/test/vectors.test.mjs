// The verifier must give the same verdicts as `blockdb`.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import test from 'node:test'
import { fileURLToPath } from 'node:url'
import { check, checkAnswer } from '@blockdb/verifier'
import { buildSync } from 'esbuild'
import { testVectors } from '../../test/support/vectors.mjs'

testVectors(check)

test('checkAnswer judges every answer as is written in it', async () => {
  // The vectors have their filters in CBOR, and the package does not export its decoder.
  const entryPoints = [fileURLToPath(new URL('../src/decoder.ts', import.meta.url))]
  const [{ text }] = buildSync({
    entryPoints,
    bundle: true,
    format: 'esm',
    write: false,
  }).outputFiles
  const { Decoder } = await import(`data:text/javascript,${encodeURIComponent(text)}`)
  const lines = readFileSync(
    new URL('../../../tests/vectors/answer.jsonl', import.meta.url),
    'utf8',
  )
  const counts = { valid: 0, refused: 0 }
  for (const vector of lines
    .trimEnd()
    .split('\n')
    .map(line => JSON.parse(line))) {
    const { name, form, origin, sum, since } = vector
    const filter = Buffer.from(vector.filter, 'base64')
    // JavaScript cannot write the float 4.0, so such a filter is not compared.
    const isWritable = !filter.includes('f94400', 'hex')
    const judge = () =>
      checkAnswer(Buffer.from(vector.answer, 'base64'), {
        verifierKey: vector.keys,
        filter: isWritable ? new Decoder(Uint8Array.from(filter)).value() : undefined,
        history: form === 'history',
        totals: form === 'totals',
        asOfSeq: vector.as_of_seq,
        witnesses: vector.witnesses_min,
        origin,
        sum,
        since,
      })
    counts[vector.valid ? 'valid' : 'refused']++
    if (!vector.valid) {
      assert.throws(judge, { code: /^(integrity_violation|unverified|unsupported)$/ }, name)
      continue
    }
    const { records, erasedRevisions, count, sum: found, covered } = judge()
    const [shown, erased] = [records, erasedRevisions].map(list => list.map(it => it.seq))
    assert.deepEqual({ records: shown, erased, count, sum: found, covered }, vector.expect, name)
  }
  assert.ok(counts.valid >= 20 && counts.refused >= 50, JSON.stringify(counts))
})
