// A time series chart. Its heading shows the values under the pointer, or else the latest ones.

import { h, patch } from './dom.js';
import { clock } from './format.js';
import { soft } from './widgets.js';

const HEIGHT = 170;
const FONT = '11px system-ui, sans-serif';

/**
 * @typedef {object} Series
 * @property {string} label
 * @property {string} colour A CSS variable.
 * @property {boolean} [dashed]
 */

export class Chart {
  #readout = h('div', { class: 'readout' });
  #canvas = h('div', { class: 'plot' });
  /** Resolves CSS variables for the canvas. */
  #probe = h('span', { hidden: true });
  /** @type {[number, number]} In seconds since 1970. */
  #range = [0, 1];
  #resizes;
  #plot;

  /**
   * @param {string} title
   * @param {Series[]} series
   * @param {(value: number | null | undefined) => string} format
   * @param {boolean} logarithmic
   */
  constructor(title, series, format, logarithmic = false) {
    this.series = series;
    this.format = format;
    this.element = h(
      'section',
      { class: 'card chart', 'aria-label': title },
      h('h2', {}, title),
      this.#readout,
      this.#canvas,
      this.#probe,
    );
    this.#plot = new uPlot(this.#options(logarithmic), [[], ...series.map(() => [])], this.#canvas);
    this.#resizes = new ResizeObserver(() => {
      this.#plot.setSize({ width: this.#canvas.clientWidth, height: HEIGHT });
    });
    this.#resizes.observe(this.#canvas);
  }

  /**
   * @param {number[]} times In seconds since 1970.
   * @param {(number | null)[][]} values One array for each series.
   * @param {number} seconds The width of the time axis.
   */
  show(times, values, seconds) {
    const end = times.at(-1) ?? Date.now() / 1000;
    this.#range = [end - seconds, end];
    this.#plot.setData([times, ...values]);
    this.#showValues(this.#plot);
  }

  close() {
    this.#resizes.disconnect();
    this.#plot.destroy();
  }

  /** @param {import('uplot')} plot */
  #showValues(plot) {
    const [times, ...values] = plot.data;
    const pointed = plot.cursor.idx;
    const index = pointed ?? times.length - 1;
    const time = pointed == null ? undefined : times[pointed];
    patch(
      this.#readout,
      this.series.map(({ label, dashed }, number) =>
        h(
          'span',
          {},
          h('b', {}, this.format(values[number]?.[index])),
          label && h('span', { class: dashed ? 'line dashed' : 'line' }, label),
        ),
      ),
      time !== undefined && soft(`at ${clock(time * 1000)}`),
    );
  }

  /** @param {string} colour */
  #resolve(colour) {
    this.#probe.style.color = colour;
    return getComputedStyle(this.#probe).color || 'gray';
  }

  /**
   * @param {boolean} logarithmic
   * @returns {import('uplot').Options}
   */
  #options(logarithmic) {
    const axis = {
      font: FONT,
      stroke: () => this.#resolve('var(--soft)'),
      grid: { width: 1, stroke: () => this.#resolve('var(--grid)') },
      ticks: { show: false },
    };
    /** @type {import('uplot').Scale} */
    const linear = { range: (_, _min, max) => [0, Math.max((max ?? 0) * 1.15, 4)] };
    /** @type {import('uplot').Scale} */
    const decades = {
      distr: 3,
      range: (_, min, max) => [
        10 ** Math.floor(Math.log10(Math.min(min || 10, 100))),
        10 ** Math.ceil(Math.log10(Math.max(max || 0, 1000))),
      ],
    };
    /** @type {import('uplot').Axis.Splits} */
    const powersOfTen = (_, _axis, min, max) =>
      [1, 10, 1e2, 1e3, 1e4, 1e5, 1e6].filter((value) => value >= min && value <= max);
    return {
      width: 300,
      height: HEIGHT,
      padding: [8, 12, 0, 0],
      legend: { show: false },
      cursor: {
        y: false,
        drag: { x: false, y: false },
        points: { show: false },
        sync: { key: 'time' },
      },
      scales: { x: { range: () => this.#range }, y: logarithmic ? decades : linear },
      axes: [
        {
          ...axis,
          size: 26,
          space: 70,
          values: (_, splits, _axis, _space, step) =>
            splits.map((time) =>
              new Date(time * 1000).toLocaleTimeString('en-GB').slice(0, step < 60 ? 8 : 5),
            ),
        },
        {
          ...axis,
          size: 62,
          values: (_, splits) => splits.map((value) => this.format(value)),
          ...(logarithmic && { splits: powersOfTen, filter: (_, splits) => splits }),
        },
      ],
      series: [
        {},
        ...this.series.map(({ colour, dashed }) => ({
          width: 1.5,
          dash: dashed ? [4, 3] : undefined,
          stroke: () => this.#resolve(`var(${colour})`),
          fill: logarithmic
            ? undefined
            : () => this.#resolve(`color-mix(in srgb, var(${colour}) 12%, transparent)`),
          // A value between two gaps has no line.
          points: { show: false, size: 3, filter: isolatedPoints },
        })),
      ],
      hooks: { setCursor: [(plot) => this.#showValues(plot)] },
    };
  }
}

/**
 * @param {import('uplot')} plot
 * @param {number} series
 */
function isolatedPoints(plot, series) {
  const values = Array.from(plot.data[series] ?? []);
  return [...values.keys()].filter(
    (at) => values[at] != null && values[at - 1] == null && values[at + 1] == null,
  );
}
