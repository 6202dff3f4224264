// Reads the assessment in a verdict of the native part.

import type { Assessment } from '../../src/receipt.js'

/**
 * Converts the JSON text, and logs its warnings.
 * @internal
 */
export function assessmentOf(json: string): Assessment {
  const camel = json.replace(/"is_(required|warning)":/g, (_, name) =>
    name === 'required' ? '"isRequired":' : '"isWarning":',
  )
  const assessment = JSON.parse(camel) as Assessment
  for (const { isWarning, text } of assessment.requirements) if (isWarning) console.warn(text)
  return assessment
}
