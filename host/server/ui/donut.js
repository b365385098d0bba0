// Draws a ring of partitions.

import { svg } from './dom.js';
import { nodeStyle } from './widgets.js';

/** Larger rings are drawn with one arc for each run of partitions that look alike. */
const ARCS_MAX = 256;
const LETTERS_MAX = 64;
const [INNER, OUTER] = [124, 172];

/**
 * @typedef {object} Arc How one partition looks.
 * @property {string} owner Empty if it is unknown.
 * @property {string} [next] The owner that it is moving to.
 * @property {string[]} [standIns] Present if the owner is not up.
 * @property {boolean} [dimmed]
 * @property {string} [mark] A label outside the ring.
 * @property {boolean} [selected]
 */

/**
 * @param {number} radius
 * @param {number} turn From 0 at the top, clockwise to 1.
 */
function point(radius, turn) {
  const angle = turn * 2 * Math.PI;
  return { x: (radius * Math.sin(angle)).toFixed(2), y: (-radius * Math.cos(angle)).toFixed(2) };
}

/**
 * The outline of a segment. Each edge is two arcs, because one cannot be a full circle.
 * @param {number} from
 * @param {number} to
 * @param {number} inner
 * @param {number} outer
 */
function segment(from, to, inner, outer) {
  /** @type {(radius: number, turn: number) => string} */
  const at = (radius, turn) => Object.values(point(radius, turn)).join(' ');
  const middle = (from + to) / 2;
  const [out, back] = [`A${outer} ${outer} 0 0 1`, `A${inner} ${inner} 0 0 0`];
  return (
    `M${at(outer, from)}${out} ${at(outer, middle)}${out} ${at(outer, to)}` +
    `L${at(inner, to)}${back} ${at(inner, middle)}${back} ${at(inner, from)}Z`
  );
}

/** @param {Arc[]} arcs */
function runs(arcs) {
  /** @type {{ arc: Arc, first: number, last: number }[]} */
  const found = [];
  for (const [partition, arc] of arcs.entries()) {
    const run = arcs.length > ARCS_MAX ? found.at(-1) : undefined;
    if (run && JSON.stringify(run.arc) === JSON.stringify(arc)) run.last = partition;
    else found.push({ arc, first: partition, last: partition });
  }
  return found;
}

/**
 * The partition at a click on a donut, if any.
 * @param {MouseEvent} event
 * @param {Element} element
 * @param {number} size
 */
export function partitionAt(event, element, size) {
  const box = element.getBoundingClientRect();
  const x = ((event.clientX - box.x) / box.width - 0.5) * 400;
  const y = ((event.clientY - box.y) / box.height - 0.5) * 400;
  const radius = Math.hypot(x, y);
  if (radius < INNER - 20 || radius > OUTER + 20) return undefined;
  return Math.floor(((Math.atan2(x, -y) / (2 * Math.PI) + 1) % 1) * size);
}

/**
 * @param {Api.Member[]} members
 * @param {Arc[]} arcs
 * @param {[big: string, small: string]} caption
 */
export function donut(members, arcs, caption) {
  const size = arcs.length;
  /** @type {[SVGElement[], SVGElement[]]} Outlines go on top of the neighbouring arcs. */
  const [shapes, outlines] = [[], []];
  for (const { arc, first, last } of runs(arcs)) {
    const { owner, next, standIns, dimmed, mark, selected } = arc;
    const [from, to] = [first / size, (last + 1) / size];
    const d = segment(from, to, INNER, OUTER);
    const { colour, letter } = nodeStyle(members, owner);
    const title = [
      `${first === last ? `Partition ${first}` : `Partitions ${first}–${last}`}: ${owner}`,
      standIns && 'unreachable',
      standIns?.length && `served by ${standIns.join(' and ')}`,
      next && `moving to ${next}`,
    ];
    const classes = [
      'arc',
      standIns && 'fallback',
      next && 'moving',
      dimmed && !selected && 'dimmed',
    ];
    shapes.push(
      svg(
        'g',
        { class: classes.filter(Boolean).join(' '), 'data-partition': first },
        svg('title', {}, title.filter(Boolean).join(', ')),
        svg('path', { d, class: `owner ${colour}` }),
        standIns && svg('path', { d, class: 'hatch' }),
        standIns?.map((node, index) => {
          const width = (to - from) / standIns.length;
          const band = segment(
            from + index * width,
            from + (index + 1) * width,
            INNER - 15,
            INNER - 3,
          );
          return svg('path', { d: band, class: `stand-in ${nodeStyle(members, node).colour}` });
        }),
        size <= LETTERS_MAX &&
          owner !== '' &&
          svg('text', { ...point((INNER + OUTER) / 2, (from + to) / 2), class: 'letter' }, letter),
      ),
    );
    if (next && !dimmed) {
      const outline = segment(from, to, OUTER + 3, OUTER + 9);
      outlines.push(svg('path', { d: outline, class: `next ${nodeStyle(members, next).colour}` }));
      if (size <= ARCS_MAX) outlines.push(svg('path', { d, class: 'pending' }));
    }
    if (selected) outlines.push(svg('path', { d, class: 'selected' }));
    if (mark)
      outlines.push(svg('text', { ...point(OUTER + 19, (from + to) / 2), class: 'mark' }, mark));
  }
  const attributes = {
    viewBox: '-200 -200 400 400',
    class: size > ARCS_MAX / 2 ? 'donut dense' : 'donut',
    role: 'img',
    'aria-label': caption.join(' '),
  };
  return svg(
    'svg',
    attributes,
    svg('g', {}, shapes),
    svg('g', {}, outlines),
    svg('text', { class: 'big', y: -8 }, caption[0]),
    svg('text', { class: 'small', y: 26 }, caption[1]),
  );
}
