// Percentiles of the latency histograms in /v1/stats.

import { latency, sum } from './format.js';

/**
 * Adds histograms, which may omit their trailing zeros.
 * @param {number[][]} histograms
 */
export function merge(histograms) {
  /** @type {number[]} */
  const total = [];
  for (const counts of histograms) {
    counts.forEach((count, bucket) => (total[bucket] = (total[bucket] ?? 0) + count));
  }
  return total;
}

/**
 * Interpolates within a bucket, as Prometheus does. Beyond the last bound it returns that bound.
 * @param {number[]} counts
 * @param {number[]} bounds
 * @param {number} quantile From 0 to 1.
 */
export function percentile(counts, bounds, quantile) {
  let rank = sum(counts, (count) => count) * quantile;
  for (const [bucket, count] of counts.entries()) {
    if (count > 0 && rank <= count) {
      const low = bounds[bucket - 1] ?? 0;
      return low + ((bounds[bucket] ?? low) - low) * (rank / count);
    }
    rank -= count;
  }
  return null;
}

/**
 * Formats a result of `percentile`.
 * @param {number | null | undefined} value
 * @param {number[]} bounds
 */
export const formatPercentile = (value, bounds) =>
  (value != null && value >= (bounds.at(-1) ?? Infinity) ? '≥ ' : '') + latency(value);
