// Finds uses such as `zlib.brotliCompress`, which Node's types allow and the bundler ignores.

import { EventEmitter } from 'node:events';
import { createRequire } from 'node:module';
import { join } from 'node:path';

import { esbuild } from './bundle.js';
import { FOLDER, MODULES } from './node-modules.js';

const ts = createRequire(import.meta.url)('typescript');

const exported = new Map();

function exportsOf(name) {
  if (!exported.has(name)) {
    const { metafile } = esbuild.buildSync({
      entryPoints: [join(FOLDER, MODULES[name])],
      ...{ bundle: true, format: 'esm', packages: 'external', logLevel: 'silent' },
      ...{ metafile: true, write: false },
    });
    exported.set(name, Object.values(metafile.outputs)[0].exports);
  }
  return exported.get(name);
}

const isNodeType = (declaration) => declaration.getSourceFile().fileName.includes('/@types/node/');

/** The module that an identifier stands for as a whole. */
function moduleOf(checker, identifier) {
  const [declaration] = checker.getSymbolAtLocation(identifier)?.declarations ?? [];
  if (!declaration) return undefined;
  if (identifier.text === 'process' && isNodeType(declaration)) return 'process';
  if (!ts.isImportClause(declaration) && !ts.isNamespaceImport(declaration)) return undefined;
  const { moduleSpecifier } = ts.findAncestor(declaration, ts.isImportDeclaration);
  return moduleSpecifier.text.replace(/^node:/, '');
}

/** A file that tests for the member with `typeof` or `?.` knows that it may be missing. */
export function isLackingMember(checker, node) {
  if (!ts.isPropertyAccessExpression(node) || !ts.isIdentifier(node.expression)) return false;
  const [module, name] = [moduleOf(checker, node.expression), node.name.text];
  if (!Object.hasOwn(MODULES, module) || ts.isPartOfTypeNode(node)) return false;
  const isInherited = name in EventEmitter.prototype || name in Function;
  if (isInherited || name === 'defaultMaxListeners' || node.parent.questionDotToken) return false;
  const isTested = node.getSourceFile().text.includes(`typeof ${node.getText()}`);
  return !isTested && !exportsOf(module).includes(name);
}
