import sdk from 'vnode-sdk/eslint.config.js';

export default [{ ignores: ['web/client'] }, ...sdk];
