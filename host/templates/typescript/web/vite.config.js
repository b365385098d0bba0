import react from '@vitejs/plugin-react';
import { defineConfig } from 'vite';

export default defineConfig({
  root: 'web',
  plugins: [react()],
  build: { outDir: '../target/pages', emptyOutDir: true },
  // `host dev` shares the terminal, and sets WEB_URL to its node.
  clearScreen: false,
  server: { proxy: { '^/(_vnode|api)/': { target: process.env.WEB_URL, ws: true } } },
});
