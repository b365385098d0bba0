// Bytes, 64-bit integers and times, in an entity that shares its method's name with another.

import { entity, procedure, table } from 'vnode-sdk';
import * as z from 'zod';

const Sample = z.object({ at: z.date(), id: z.uint64(), data: z.instanceof(Uint8Array) });
const samples = table('samples', Sample, { key: ({ at, id, data }) => [at, id, data] });
const listing = { summary: 'Store a sample, and list all', returns: z.array(Sample) };

export const Lab = entity.single(
  { key: 'lab', namespace: 'lab' },
  {
    adjust: entity.write({
      ...listing,
      visibility: 'internal',
      params: { sample: Sample },
      run(self, { sample }) {
        samples.of(self).put(sample);
        return samples.of(self).all().rows();
      },
    }),
  },
);

export const measure = procedure('measure', {
  ...listing,
  visibility: 'anonymous',
  params: Sample.shape,
  run: async (sample) => Lab.adjust({ sample }),
});
