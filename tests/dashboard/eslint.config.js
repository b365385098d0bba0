import js from '@eslint/js';

const HTML_PARSERS = ['innerHTML', 'outerHTML', 'insertAdjacentHTML', 'setHTMLUnsafe', 'srcdoc'];

export default [
  js.configs.recommended,
  {
    rules: {
      eqeqeq: ['error', 'smart'],
      'no-eval': 'error',
      'no-restricted-properties': [
        'error',
        ...HTML_PARSERS.map((property) => ({ property, message: 'Build elements with dom.js.' })),
      ],
      'prefer-const': 'error',
    },
  },
  // tsc knows the browser's globals.
  { files: ['host/server/ui/*.js', '**/static/*.js'], rules: { 'no-undef': 'off' } },
  {
    files: ['tests/dashboard/*.js', 'host/benches/conduit/*.js'],
    languageOptions: {
      globals: { console: false, document: false, fetch: false, URL: false },
    },
  },
];
