export { default } from 'vnode-sdk/eslint.config.js';
