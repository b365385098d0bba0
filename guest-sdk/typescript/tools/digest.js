// Hashes all that a component is made from.

import { createHash } from 'node:crypto';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join, relative } from 'node:path';

import { SDK } from './bundle.js';
import { contractFolder } from './engine.js';

function filesIn(folder) {
  const entries = readdirSync(folder, { recursive: true, withFileTypes: true });
  return entries.filter((entry) => entry.isFile()).map((file) => join(file.parentPath, file.name));
}

/** It also covers the contract and the SDK, whose manifest pins the tools. */
export function digestOf(code, world, packageFiles = []) {
  const folders = [join(SDK, 'src'), join(SDK, 'tools'), contractFolder()];
  const settings = ['package.json', 'tsconfig.json'].map((file) => join(SDK, file));
  const hash = createHash('sha256').update(code).update(`${world.imports} ${world.exports}`);
  for (const file of [...packageFiles, ...settings, ...folders.flatMap(filesIn)].sort()) {
    // A module that a package disables for this platform is listed, but is not a file.
    if (existsSync(file)) hash.update(relative(SDK, file)).update(readFileSync(file));
  }
  return hash.digest();
}
