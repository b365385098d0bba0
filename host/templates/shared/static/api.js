// Calls and watches the service, and remembers who is signed in.

const SERVICE = '{{name}}';

/**
 * @typedef {object} Session
 * @property {string} email
 * @property {string} token
 */

/** @returns {Session | null} */
export const storedSession = () => JSON.parse(localStorage.getItem(SERVICE) ?? 'null');

/** @param {Session | null} session */
export function setSession(session) {
  localStorage.setItem(SERVICE, JSON.stringify(session));
  history.replaceState(null, '', location.pathname);
  // The browser tells only the other tabs.
  dispatchEvent(new Event('storage'));
}

/** @type {(method: string, path: string, body: BodyInit, token?: string) => Promise<Response>} */
export async function send(method, path, body, token) {
  const headers = token ? { authorization: `Bearer ${token}` } : undefined;
  const response = await fetch(path, { method, headers, body });
  if (!response.ok) throw new Error((await response.json()).error.message);
  return response;
}

/** @type {(name: string, args: unknown[], token?: string) => Promise<any>} */
export async function call(name, args, token) {
  const path = `/_vnode/call/${SERVICE}/${name}`;
  const response = await send('POST', path, JSON.stringify({ args }), token);
  return (await response.json()).value;
}

/**
 * Shows a query's value now and after each change, or `undefined` while there is none. Returns a
 * function that stops this.
 * @type {(name: string, args: unknown[], token: string, show: (value: any) => void) => () => void}
 */
export function watch(name, args, token, show) {
  const socket = new WebSocket(`${location.origin.replace('http', 'ws')}/_vnode/socket`);
  let stop = () => {
    socket.onclose = null;
    socket.close();
  };
  socket.onopen = () => {
    socket.send(JSON.stringify({ auth: token }));
    socket.send(JSON.stringify({ id: 1, service: SERVICE, watch: name, args }));
  };
  socket.onmessage = ({ data }) => {
    const { value, error, end } = JSON.parse(data);
    show(value);
    if (error) console.warn(error.message);
    if (end) socket.close();
    if (error?.code === 'UNAUTHORIZED' && storedSession()?.token === token) setSession(null);
  };
  socket.onclose = () => {
    show(undefined);
    const reconnect = () => (stop = watch(name, args, token, show));
    const timer = setTimeout(reconnect, 500 + Math.random() * 2000);
    stop = () => clearTimeout(timer);
  };
  return () => stop();
}
