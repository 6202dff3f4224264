// Repeatable random choices.

/** Returns a function that picks one of its arguments. It uses a 32-bit xorshift generator (Marsaglia 2003). */
export function picker(seed) {
  let state = seed
  return (...choices) => {
    state ^= state << 13
    state ^= state >>> 17
    state ^= state << 5
    return choices[(state >>> 0) % choices.length]
  }
}
