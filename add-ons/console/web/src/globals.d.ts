// Declarations that TypeScript's libraries lack.

declare module '*.css'

/** "JSON.parse source text access", a part of ECMAScript 2026. */
interface JSON {
  parse(
    text: string,
    reviver: (name: string, value: unknown, context: { source?: string }) => unknown,
  ): unknown
  rawJSON(text: string): { readonly rawJSON: string }
  isRawJSON(value: unknown): boolean
}
