import { mount } from 'vnode-sdk';

const headers = { 'access-control-allow-origin': '*' };
const echo = { fetch: ({ method, url }: Request) => new Response(`${method} ${url}`, { headers }) };

export const mountedRoutes = [
  mount('mounted', echo, { path: '/mounted', visibility: 'anonymous' }),
  mount('open', echo, { path: '/mounted/open', visibility: 'anonymous', cors: 'handler' }),
];
