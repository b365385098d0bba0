// The packages behind the modules of Node have its types.

declare module 'assert/build/assert.js' {
  export { default } from 'node:assert';
}

declare module 'assert/build/internal/util/comparisons.js' {
  export function isDeepStrictEqual(a: unknown, b: unknown): boolean;
}

declare module 'events/events.js' {
  export { default } from 'node:events';
}

declare module 'path-browserify' {
  export { default } from 'node:path';
}

declare module 'string_decoder/lib/string_decoder.js' {
  export { StringDecoder } from 'node:string_decoder';
}

declare module 'unenv/node/querystring' {
  export { decode, default, encode, escape, parse, stringify, unescape } from 'node:querystring';
}

declare module 'unenv/node/url' {
  export { default } from 'node:url';
}
