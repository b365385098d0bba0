// Builds app.js into a component: node build.mjs SOURCE WIT-FOLDER OUTPUT
//
// It is copied beside node_modules to find its package. With all features disabled, the engine
// imports nothing from WASI.

import { readFile, readdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { componentize } from '@bytecodealliance/componentize-js';

const [sourcePath, wit, output] = process.argv.slice(2);
// Concatenates the WIT files, which form one package.
const names = (await readdir(wit)).filter((name) => name.endsWith('.wit')).sort();
const texts = await Promise.all(names.map((name) => readFile(join(wit, name), 'utf8')));
const [name] = texts[0].match(/^package .*$/m);
const witWorld = [name, ...texts.map((text) => text.replace(/^package .*$/m, ''))].join('\n');
const { component } = await componentize({
  sourcePath,
  witWorld,
  worldName: 'guest',
  disableFeatures: ['stdio', 'random', 'clocks', 'http', 'fetch-event'],
});
await writeFile(output, component);
