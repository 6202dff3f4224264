// Writes docs/console.png, the picture in the README. BLOCKDB_COMMAND names the program.

import { fileURLToPath } from 'node:url'
import { finish, open, settled, start } from './test/harness.mjs'
import { button } from './test/investigate.mjs'

try {
  const { url } = await start('demo', '--ui', '--no-open')
  const page = await open(url, { viewport: { width: 1440, height: 800 } })
  await settled(page)

  // An ordinary payment with its proof. The picture must not give away the demo's incident.
  await page.getByLabel('Filter').fill('{"user":"mara.keller","action":"payment.send"}')
  await page.keyboard.press('Enter')
  await settled(page)
  await page.getByRole('row', { name: 'payment.send' }).first().getByRole('link').click()
  await button(page, 'Proof').click()
  await settled(page)
  await page.mouse.move(0, 0)
  await page.screenshot({
    path: fileURLToPath(new URL('../../../docs/console.png', import.meta.url)),
  })
} finally {
  await finish()
}
