// The globals that a guest gets only if its code or its packages name them.

import { source } from './bundle.js';

export const TIMER_GLOBALS = [
  'AbortController', 'AbortSignal', 'clearInterval', 'clearTimeout', 'queueMicrotask',
  'setInterval', 'setTimeout',
];

const COMPRESSION = ['CompressionStream', 'DecompressionStream'];

/** Without the readers, writers and controllers, which come with their streams. */
export const WEB_GLOBALS = [
  'ByteLengthQueuingStrategy', 'CountQueuingStrategy', 'Headers', 'ReadableStream', 'Request',
  'Response', 'TextDecoderStream', 'TextEncoderStream', 'TransformStream', 'WritableStream',
  'fetch', ...COMPRESSION,
];

/** The modules that need nothing from the host, with the globals that they export. */
const EXPORTED = {
  'web/blob.ts': ['Blob', 'File'],
  'web/clone.ts': ['structuredClone'],
  'web/compression.ts': COMPRESSION,
  'web/events.ts': ['CustomEvent', 'Event', 'EventTarget', 'MessageEvent'],
  'web/form-data.ts': ['FormData'],
  'web/search-params.ts': ['URLSearchParams'],
  'web/url.ts': ['URL'],
};

export const SUBTLE = /\.subtle\b|\bsubtle( \}|[,:])|\bCryptoKey\b/;

/** The modules whose `install` extends a global, with the code that needs them. */
const INSTALLED = {
  'crypto/subtle.ts': SUBTLE,
  'web/legacy-text.ts': /\.TextDecoder(Stream)?\((?!\)|"utf-?8"|void 0)/i,
};

/** Node's types declare these. A guest has at most those of `node-globals.js`. */
export const NODE_GLOBALS = [
  'BroadcastChannel', 'Buffer', 'CloseEvent', 'ErrorEvent', 'MessageChannel', 'MessagePort',
  'PerformanceObserver', 'QuotaExceededError', 'Temporal', 'URLPattern', 'WebAssembly', 'WebSocket',
  'clearImmediate', 'global', 'navigator', 'process', 'sessionStorage', 'setImmediate',
];

const NAMES = ['TextDecoder', ...TIMER_GLOBALS, ...WEB_GLOBALS, ...Object.values(EXPORTED).flat()];

/** As esbuild's `define`, it tells the globals from local variables of the same names. */
export const QUALIFIED = {
  ...Object.fromEntries(NAMES.map((name) => [name, `globalThis.${name}`])),
  self: 'globalThis',
};

/** The globals of a bundle that was made with `QUALIFIED`. */
export function globalsIn(code) {
  const uses = code.match(/\bglobalThis(\??\.|\[")\w+|\{[\w\s,:]+\} = globalThis\b/g) ?? [];
  const names = new Set(uses.join().match(/\w+/g));
  const hasBlobs = names.has('Blob') || names.has('File');
  const hasStreams = (hasBlobs && code.includes('.stream()')) || code.includes('.toWeb(');
  return hasStreams ? names.add('ReadableStream') : names;
}

/** A module that defines the globals of such a bundle, except those of timers and `fetch`. */
export function platformOf(code) {
  const named = globalsIn(code);
  // Packages often reach the global object through a variable.
  const isUsed = (name) => named.has(name) || new RegExp(`\\.${name}\\b`).test(code);
  const exported = Object.entries(EXPORTED)
    .filter(([, names]) => names.some(isUsed))
    .map(([file, names]) => `
      import { ${names} } from ${source(file)};
      defineGlobals({ ${names} });`);
  const installed = Object.entries(INSTALLED)
    .filter(([, use]) => use.test(code))
    .map(([file], i) => `import { install as install${i} } from ${source(file)}; install${i}();`);
  const define = `import { defineGlobals } from ${source('component/define.ts')};`;
  return [define, ...exported, ...installed].join('\n');
}

/** Node's equivalents, for a check of top-level code. That can neither fetch nor set a timer. */
export function topLevelGlobals() {
  const always = [
    'CryptoKey', 'DOMException', 'TextEncoder', 'atob', 'btoa', 'crypto',
    'performance', 'ArrayBuffer', 'Uint8Array',
  ];
  const refuse = (name) => () => {
    throw new Error(`only a procedure or a route can call ${name}`);
  };
  const valueOf = (name) => (/^(fetch|set)/.test(name) ? refuse(name) : globalThis[name]);
  return Object.fromEntries([...always, ...NAMES].map((name) => [name, valueOf(name)]));
}
