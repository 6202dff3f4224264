// Opens evidence files of the real command and the checker in Chromium.

import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { after, test } from 'node:test'
import {
  assertAccessible,
  attempt,
  blockdb,
  choose,
  close,
  forged,
  open,
  path,
  read,
  state,
  withPage,
  write,
} from './browser.mjs'

after(close)

const MARKUP = '</script><img src=x onerror=alert(1)>'
const HOSTILE = `{${JSON.stringify(MARKUP)}: ${JSON.stringify(MARKUP)}, "customer": "c-4", "file": "a\\u202egpj.exe\\u0007", "id": 9007199254740993}`

blockdb('create', 'orders')
blockdb('insert', 'orders', '--key', 'o-17', '{"customer": "c-4", "items": [{"sku": "s-1"}]}')
blockdb('insert', 'orders', '--key', 'o-18', '{"customer": "c-5"}')
blockdb('insert', 'orders', '--key', MARKUP, HOSTILE)
blockdb('--db', 'other', 'create', 'orders')
write('other.key', blockdb('--db', 'other', 'verifier-key'))

// The first example of the guide makes the files of all tests.
const guide = readFileSync(new URL('../../../../docs/audit/evidence.md', import.meta.url), 'utf8')
for (const [, line, out] of guide.split('```')[1].matchAll(/^\$ blockdb (.*?)(?: > (.*))?$/gm)) {
  const printed = blockdb(...line.match(/'.*?'|\S+/g).map(word => word.replaceAll("'", '')))
  if (out) write(out, printed)
}
const [html, key] = [read('case-17.html'), read('auditor.key')]
const status = (file, keys = 'auditor.key') => attempt('check', file, '--verifier-key', keys).status

test("an evidence file is proven only by the reader's own key", () =>
  withPage('case-17.html', async page => {
    assert.equal(await state(page), 'needs-key')
    assert.equal(await page.locator('.good').count(), 0)
    assert.equal(await page.locator('h1').innerText(), '2 records from orders')
    const encoded = key.split('\n')[0].split('+').slice(2).join('+')
    const hash = createHash('sha256').update(Buffer.from(encoded, 'base64').subarray(1))
    const fingerprint = hash.digest('hex').match(/..../g).join(' ')
    assert.equal(await page.locator('.fingerprint').innerText(), fingerprint)
    assert.ok(
      blockdb('check', 'case-17.html', '--verifier-key', 'auditor.key').includes(fingerprint),
    )
    assert.ok(!(await page.content()).includes(encoded))
    await assertAccessible(page)

    await page.keyboard.press('Tab')
    await page.keyboard.insertText(key)
    assert.equal(await state(page), 'proven')
    await assertAccessible(page)

    // The dialog for files is opened by keyboard below. Waiting for it must begin well before.
    const chooser = page.waitForEvent('filechooser', { timeout: 0 })

    // A key file, as Windows PowerShell writes it.
    write('wide.key', Buffer.from(`\ufeff${key.replaceAll('\n', '\r\n')}`, 'utf16le'))
    assert.equal(await choose(page, 'key', 'other.key'), 'other-key')
    assert.equal(await page.locator('article').count(), 0)
    assert.equal(status('case-17.html', 'other.key'), 3)
    await assertAccessible(page)
    assert.equal(await choose(page, 'key', 'wide.key'), 'proven')

    await page.keyboard.press('Tab')
    await page.keyboard.press('Enter')
    await (await chooser).setFiles(path('case-17.html'))
    assert.equal(await state(page), 'needs-key')
    assert.match(await page.locator('#key-error').innerText(), /^This is not a verifier key/)
  }))

test('markup and hidden characters stay visible text, and large integers exact', () =>
  withPage('case-17.html', async page => {
    await state(page)
    const record = page.locator('article', { hasText: 'gpj' })
    assert.ok((await record.locator('h3').textContent()).endsWith(MARKUP))
    const cells = await record.locator('th, td').allTextContents()
    assert.equal(cells.filter(text => text === MARKUP).length, 2)
    assert.ok(cells.includes('aU+202Egpj.exeU+0007') && cells.includes('9007199254740993'))
    assert.equal(await page.locator('img').count(), 0)
  }))

test('many records are a table without sums, and a CSV file without formulas', () => {
  const amounts = ['0.10', '0.20', '-3.05', '9007199254740993', '1', '2']
  const line = (amount, id) => JSON.stringify({ id, amount, text: '=1+1, "a"', cents: id || 'n/a' })
  write('pay.jsonl', amounts.map(line).join('\n'))
  blockdb('create', 'pay', '--revisions')
  blockdb('import', 'pay', 'pay.jsonl', '--key-field', 'id')
  blockdb('put', 'pay', '5', '{"amount": 2.5}')
  blockdb('evidence', 'pay', '--since', '2020-01', '-o', 'pay.html')
  return withPage('pay.html', async page => {
    const save = page.getByRole('button', { name: 'Download as CSV' })
    assert.equal(await state(page), 'needs-key')
    assert.equal(await save.count(), 0)
    assert.equal(await choose(page, 'key', 'auditor.key'), 'proven')
    assert.equal(await page.locator('.overview tbody tr').count(), 7)
    assert.doesNotMatch(await page.locator('.records').innerText(), /\bsum/i)
    await assertAccessible(page)

    const [file] = await Promise.all([page.waitForEvent('download'), save.click()])
    const lines = readFileSync(await file.path(), 'utf8').split('\r\n')
    assert.equal(lines[0], '\ufeff$key,$seq,$revision,$time,$actor,amount,cents,id,text')
    assert.match(lines[3], /^2,\d+,1,\S+Z,,-3\.05,2,2,"'=1\+1, ""a"""$/)
    assert.equal(await page.locator('article').count(), 0)
    await page.getByText('Each record in full').click()
    await page.locator('article').nth(6).waitFor()
  })
})

test('the table and a printout have all fields, and each value fits an A4 sheet unbroken', () => {
  const names = 'account bank city country currency customer day iban method status total user'
  const fields = names.split(' ').map(name => [name, `${name}-0123456789`])
  const line = index => JSON.stringify({ ...Object.fromEntries(fields), id: `invoice-${index}` })
  write('wide.jsonl', Array.from({ length: 8 }, (_, index) => line(index)).join('\n'))
  blockdb('import', 'wide', 'wide.jsonl', '--key-field', 'id')
  blockdb('evidence', 'wide', '--since', '2020-01', '-o', 'wide.html')
  return withPage('wide.html', async page => {
    assert.equal(await choose(page, 'key', 'auditor.key'), 'proven')
    const heads = await page.locator('.overview th').allTextContents()
    assert.equal(heads.slice(2).join(' '), names)

    await page.pdf({ format: 'A4' })
    // This is the width of A4 within the margins.
    const width = 672
    await page.setViewportSize({ width, height: 800 })
    await page.emulateMedia({ media: 'print' })
    for (const [, value] of fields) {
      assert.equal(await page.getByText(value).filter({ visible: true }).count(), 8, value)
    }
    const unreadable = await page.locator('.records bdi:visible').evaluateAll((texts, width) => {
      const fits = boxes => boxes.length === 1 && boxes[0].right <= width
      return texts.filter(it => !fits(it.getClientRects())).map(it => it.textContent)
    }, width)
    await page.emulateMedia({ media: null })
    assert.deepEqual(unreadable, [])
  })
})

test('a month of local days is required by its name and zone', () => {
  write('days.jsonl', '{"on": "2026-03-31"}\n{"on": "2026-04-01"}')
  blockdb('import', 'days', 'days.jsonl')
  blockdb('configure', 'days', 'time_field=on', 'time_zone=Europe/Zurich')
  blockdb('index', 'create', 'days', 'by_on', 'on', '--provable')
  const march = ['--since', '2026-03', '--until', '2026-03', '--time', 'on']
  blockdb('evidence', 'days', ...march, '-o', 'days.html')
  return withPage('days.html', async page => {
    await choose(page, 'key', 'auditor.key')
    const ask = async fields => {
      for (const [name, text] of Object.entries(fields)) await page.fill(`[name=${name}]`, text)
      return state(page)
    }
    const asked = { since: '2026-03', until: '2026-03', zone: 'Europe/Zurich', time: 'on' }
    assert.equal(await ask(asked), 'proven')
    // On paper, the example in an empty field would look like a requirement.
    await page.emulateMedia({ media: 'print' })
    assert.equal(await page.locator('#asked input:visible').count(), 4)
    await page.emulateMedia({ media: null })
    assert.equal(await ask({ until: '2026-04' }), 'other-query')
    assert.equal(await ask({ zone: 'Mars' }), 'unclear')
  })
})

test('the keys of a required witness come in a second file', () =>
  withPage('case-17.html', async page => {
    write('required.key', `${key}witnesses 1\n`)
    write('witness.keys', blockdb('witness', 'serve', 'w', '--name', 'w.example', '--print-key'))
    assert.equal(await choose(page, 'key', 'required.key'), 'needs-key')
    assert.match(await page.locator('#key-error').innerText(), /requires a witness/)
    // This witness has not signed the file.
    assert.equal(await choose(page, 'key', 'witness.keys'), 'open')
    assert.equal(await page.locator('#key-error').innerText(), '')
    assert.match(await page.locator('#verdict').innerText(), /witness/)
  }))

test('the page, the checker and the command refuse the same changed files', async () => {
  const place = html.indexOf('\nreceipt ') + 40
  const block = html.slice(html.lastIndexOf('<script'), html.lastIndexOf('</body>'))
  const otherCustomer = line => {
    const receipt = Buffer.from(line.slice(8), 'base64').toString('latin1').replace('c-4', 'c-9')
    return `receipt ${Buffer.from(receipt, 'latin1').toString('base64')}`
  }
  const files = Object.entries({
    byte: html.slice(0, place) + (html[place] === 'A' ? 'B' : 'A') + html.slice(place + 1),
    cut: html.slice(0, place),
    document: forged(html, lines => lines.with(2, otherCustomer(lines[2]))),
    duplicate: forged(html, lines => [...lines, lines[2]]),
    empty: forged(html, lines => lines.slice(0, 2)),
    second: html.replace('</main>', `</main>${block}`),
  }).map(([name, content]) => write(`${name}.html`, content))
  await withPage('checker.html', async page => {
    await choose(page, 'key', 'auditor.key')
    for (const file of files) {
      assert.equal(status(file), 3, file)
      assert.equal(await choose(page, 'file', file), 'invalid', file)
    }
    for (const file of files) {
      await open(page, file)
      assert.equal(await state(page), 'invalid', file)
      assert.equal(await choose(page, 'key', 'auditor.key'), 'invalid', file)
      assert.equal(await page.locator('article').count(), 0)
    }
  })
})

test('the checker takes dropped files, runs none of their code, and reports a changed page', () =>
  withPage('checker.html', async page => {
    assert.equal(await state(page), 'empty')
    await assertAccessible(page)
    await page.evaluate(
      texts => {
        const dataTransfer = new DataTransfer()
        for (const text of texts) dataTransfer.items.add(new File([text], '<b>name'))
        dispatchEvent(new DragEvent('drop', { dataTransfer }))
      },
      [key, html.replaceAll('\n', '\r\n')],
    )
    await page.waitForSelector('body[data-state=proven]')
    assert.equal(await page.locator('#file-name').innerText(), '<b>name')

    write('page.html', html.replace('<main>', `<main><script>alert(1)</script>${MARKUP}`))
    assert.equal(await choose(page, 'file', 'page.html'), 'open')
    assert.match(await page.locator('#verdict h2').innerText(), /^Not proven: the page was changed/)
    assert.match(await page.locator('#verdict').innerText(), /not a page that BlockDB writes/)
    assert.equal(await page.locator('article').count(), 2)
    await assertAccessible(page)
    const checked = attempt('check', 'page.html', '--verifier-key', 'auditor.key')
    assert.equal(checked.status, 1)
    assert.match(checked.stderr, /not a page that BlockDB writes/)
  }))

test('the checker judges all receipts of the test vectors as the command does', () =>
  withPage('checker.html', async page => {
    const vectors = name =>
      readFileSync(new URL(`../../../../tests/vectors/${name}`, import.meta.url), 'utf8')
    const keys = JSON.parse(vectors('keys.json'))
    const cases = vectors('receipt.jsonl')
      .trimEnd()
      .split('\n')
      .map(line => JSON.parse(line))
    const bytes = ({ receipt, json }) =>
      json === undefined ? Buffer.from(receipt, 'base64') : Buffer.from(json)
    await state(page)
    const states = await page.evaluate(
      checkAll,
      cases.map(it => [keys[it.keys], bytes(it).toString('base64')]),
    )

    // A vector states the verdict for options that the checker lacks. So the command decides if the
    // two differ. It also runs for a sample of the others, or for all with BLOCKDB_ALL_VECTORS=1.
    const statuses = { proven: [0], warned: [0], open: [1], unreadable: [1, 2], invalid: [3] }
    // The page asks again if no key is for a log.
    statuses['needs-key'] = [3]
    const isSuccess = state => state === 'proven' || state === 'warned'
    for (const [place, vector] of cases.entries()) {
      const isAsStated = isSuccess(states[place]) === vector.valid
      if (isAsStated && place % 32 !== 0 && !process.env.BLOCKDB_ALL_VECTORS) continue
      const found = status(write('vector', bytes(vector)), write('vector.key', keys[vector.keys]))
      assert.ok(
        statuses[states[place]].includes(found),
        `${vector.name}: ${states[place]}, ${found}`,
      )
    }
    assert.ok(states.filter(isSuccess).length >= 20 && states.length >= 200)
  }))

/** Runs in the checker: enters each pair of keys and receipt into its fields, and returns the states. */
async function checkAll(pairs) {
  const [text, input] = ['key', 'file-input'].map(id => document.getElementById(id))
  const states = []
  for (const [keys, receipt] of pairs) {
    if (text.value !== keys) {
      text.value = keys
      text.dispatchEvent(new Event('input'))
    }
    const chosen = new DataTransfer()
    chosen.items.add(new File([Uint8Array.from(atob(receipt), it => it.charCodeAt(0))], 'vector'))
    input.files = chosen.files
    input.dispatchEvent(new Event('change'))
    await new Promise(resolve => {
      const observer = new MutationObserver(() => resolve(observer.disconnect()))
      observer.observe(document.body, { attributeFilter: ['data-state'] })
    })
    states.push(document.body.dataset.state)
  }
  return states
}
