import config from 'vnode-sdk/eslint.config.js';

export default [{ ignores: ['common/target'] }, ...config];
