import { defineConfig } from 'eslint/config';
import typescript from 'typescript-eslint';

/** Node's types declare these for the tests, but a guest does not have them. */
const NODE_ONLY = [
  'Buffer', 'URL', 'URLSearchParams', 'fetch', 'process', 'setImmediate', 'setInterval',
  'setTimeout', 'structuredClone',
];

export default defineConfig(
  { ignores: ['sdk', 'target'] },
  {
    files: ['**/*.ts'],
    extends: [typescript.configs.recommendedTypeChecked],
    languageOptions: { parserOptions: { projectService: true } },
    rules: {
      '@typescript-eslint/no-floating-promises': [
        'error',
        { allowForKnownSafeCalls: [{ from: 'package', package: 'node:test', name: 'test' }] },
      ],
    },
  },
  {
    files: ['src/**/*.ts'],
    rules: {
      'no-restricted-globals': [
        'error',
        ...NODE_ONLY.map((name) => ({ name, message: 'It does not exist in a guest.' })),
      ],
    },
  },
);
