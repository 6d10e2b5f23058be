import { svelte } from '@sveltejs/vite-plugin-svelte';
import { defineConfig } from 'vite';

// The node (or the mock) that answers the page of `npm run dev`.
const node = process.env.ROOKERY_API ?? 'http://127.0.0.1:18083';
const proxy = { target: node, changeOrigin: true, headers: { origin: node }, ws: true };

export default defineConfig({
  plugins: [svelte()],
  // The page works below any path, behind any proxy.
  base: './',
  server: { host: '127.0.0.1', proxy: { '/api': proxy, '/mqtt': proxy } },
  build: {
    target: 'es2022',
    cssTarget: ['chrome123', 'firefox120', 'safari17.5'],
    // The policy of the page allows neither inline styles nor inline scripts.
    assetsInlineLimit: 0,
    modulePreload: { polyfill: false },
    cssCodeSplit: false,
    chunkSizeWarningLimit: 1000,
    reportCompressedSize: false,
    // packaging/third-party.py includes this in the notices of a release.
    license: { fileName: 'ui/licenses.txt' },
    rolldownOptions: {
      checks: { pluginTimings: false },
      output: {
        // One file: the page goes on when the node that it came from is dead. Names without hashes keep the history of
        // the repository small.
        codeSplitting: false,
        entryFileNames: 'ui/app.js',
        assetFileNames: 'ui/app[extname]',
      },
    },
  },
});
