/** Also restores the names that the bundler has changed, by which packages recognise classes. */
export function defineGlobals(globals: Record<string, unknown>): void {
  for (const [name, value] of Object.entries(globals)) {
    if (typeof value === 'function') Object.defineProperty(value, 'name', { value: name });
  }
  Object.assign(globalThis, globals);
}
