const poll = new URLSearchParams(location.search).get('poll') ?? 'lunch';

/** @param {string} id */
const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @param {string} tag @param {object} properties */
const element = (tag, properties = {}) => Object.assign(document.createElement(tag), properties);

/** @param {string} text */
const report = (text) => (byId('status').textContent = text);

/** @param {unknown} option */
async function vote(option) {
  const body = JSON.stringify({ args: [poll, option] });
  try {
    const response = await fetch('/_vnode/call/poll/VOTE', { method: 'POST', body });
    report((await response.json()).error?.message ?? '');
  } catch {
    report('The connection was lost, so the vote may not have been counted.');
  }
}

/** The rows are kept, so that an update does not take away a button that is being pressed. */
const rows = new Map();

/** @param {Record<string, number>} results */
function show(results) {
  const max = Math.max(...Object.values(results));
  for (const [option, votes] of Object.entries(results)) {
    if (!rows.has(option)) {
      const [meter, count] = [element('meter'), element('span')];
      const button = element('button', { textContent: option, onclick: () => vote(option) });
      byId('results').appendChild(element('li')).append(button, meter, count);
      rows.set(option, { meter, count });
    }
    Object.assign(rows.get(option).meter, { max, value: votes });
    rows.get(option).count.textContent = votes;
  }
}

/** The host sends the results now, and again after each change. */
function watch() {
  const args = encodeURIComponent(JSON.stringify([poll]));
  const events = new EventSource(`/_vnode/watch/poll/RESULTS?args=${args}`);
  events.onmessage = ({ data }) => {
    const { value, error } = JSON.parse(data);
    if (value) show(value);
    report(error?.message ?? '');
  };
  events.onerror = () => {
    report('Reconnecting…');
    // The browser reconnects by itself, unless the host has refused the request.
    if (events.readyState === EventSource.CLOSED) setTimeout(watch, 2000);
  };
}

const form = /** @type {HTMLFormElement} */ (byId('other'));
form.addEventListener('submit', (event) => {
  event.preventDefault();
  vote(new FormData(form).get('option'));
  form.reset();
});
byId('name').textContent = poll;
watch();
