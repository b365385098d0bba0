import { defineConfig } from 'eslint/config';
import typescript from 'typescript-eslint';

/** Node's types declare these for the tests, but a guest does not have them. */
const NODE_ONLY = ['Buffer', 'process', 'setImmediate'];

export default defineConfig(
  { ignores: ['sdk', 'target'] },
  {
    files: ['**/*.{ts,tsx}'],
    extends: [typescript.configs.recommendedTypeChecked],
    languageOptions: { parserOptions: { projectService: true } },
    rules: {
      '@typescript-eslint/no-floating-promises': [
        'error',
        {
          // A call of an entity's command does nothing until it is awaited or sent.
          checkThenables: true,
          allowForKnownSafeCalls: [{ from: 'package', package: 'node:test', name: 'test' }],
        },
      ],
    },
  },
  {
    files: ['src/**/*.ts'],
    ignores: ['src/testing/**'],
    rules: {
      'no-restricted-globals': [
        'error',
        ...NODE_ONLY.map((name) => ({ name, message: 'It does not exist in a guest.' })),
      ],
    },
  },
);
