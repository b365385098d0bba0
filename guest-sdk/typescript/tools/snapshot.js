// The normal build: a snapshot of the engine after the guest's top-level code has run.

import { bundle, ENTRY, SDK } from './bundle.js';
import { digestOf } from './digest.js';
import { compile, SCRIPT } from './engine.js';
import { customSection } from './section.js';
import { sourceLines } from './source-lines.js';
import { optionsOf, linkerOf } from './world.js';

/** `src/component/program.ts` describes `version` and `files`. */
export async function snapshot(world, { version, files }) {
  const contents = `
    ${linkerOf(world)}
    import guest from './${ENTRY}';
    guest.app?.describeTypes();
    export const { ${world.exports} } = link({ guest, ...__program() });`;
  const { code, map } = await bundle(contents, { ...optionsOf(world), sourcemap: 'external' });
  const sources = sourceLines(SCRIPT, code, JSON.parse(map), SDK);
  // Appended, so that it does not move the lines that it describes.
  const program = `function __program() {
    return { ...${JSON.stringify({ version, sources })}, files: () => (${JSON.stringify(files)}) };
  }`;
  // Two snapshots of the same code differ, so this tells `host deploy` whether anything changed.
  const inputs = customSection('vnode-inputs', digestOf(code + program, world));
  return Buffer.concat([await compile(code + program, sources, world), inputs]);
}
