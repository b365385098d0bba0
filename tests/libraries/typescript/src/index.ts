import { app, mount } from 'vnode-sdk';

import { checks } from './checks.ts';
import { site } from './site.ts';

export default app({
  name: 'libraries',
  routes: [
    mount('site', site, { visibility: 'anonymous', cors: 'handler' }),
    mount('checks', checks, { visibility: 'anonymous', path: '/checks' }),
  ],
});
