// Checks stored receipts whose time stamp OpenSSL has made.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import test from 'node:test'
import { fileURLToPath } from 'node:url'
import { check, Timestamp } from 'blockdb'

const stored = name =>
  fileURLToPath(new URL(`../../server/audit/tests/stamped/${name}`, import.meta.url))

const checked = (receipt, timestampAuthority) =>
  check(readFileSync(stored(receipt)), { verifierKey: stored('verifier.txt'), timestampAuthority })

test('only a check with the authority returns the confirmed time', () => {
  const { record, existedBefore } = checked('stamped.receipt', stored('authority.crt'))
  assert.equal(record.key, 'e-1')
  assert.ok(existedBefore instanceof Timestamp)
  assert.equal(existedBefore.getTime(), Date.UTC(2026, 11, 27, 0, 13, 18))
  assert.ok(!('existedBefore' in checked('stamped.receipt')))
})

test('a missing or foreign time stamp is an error', () => {
  for (const [receipt, certificate, code, message] of [
    ['plain.receipt', stored('authority.crt'), 'unverified', /has no time stamp/],
    ['stamped.receipt', stored('other.crt'), 'integrity_violation', /another authority/],
    ['stamped.receipt', stored('missing.crt'), 'invalid_argument', /cannot be read/],
    ['stamped.receipt', Buffer.from('a'), 'invalid_argument', /timestampAuthority must be/],
  ]) {
    assert.throws(() => checked(receipt, certificate), { code, message })
  }
})
