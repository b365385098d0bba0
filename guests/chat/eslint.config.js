import sdk from 'vnode-sdk/eslint.config.js';

export default [{ ignores: ['src/page/client'] }, ...sdk];
