// Bundles src/page into target/page, which becomes the component's static files.

import { build } from 'esbuild';

await build({
  entryPoints: ['src/page/index.html', 'src/page/main.tsx', 'src/page/style.css'],
  outdir: 'target/page',
  loader: { '.html': 'copy' },
  bundle: true,
  format: 'esm',
  minify: true,
}).catch(() => process.exit(1));
