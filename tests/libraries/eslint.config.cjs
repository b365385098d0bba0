const { defineConfig } = require("eslint/config");
const { configs } = require("typescript-eslint");

module.exports = defineConfig(configs.recommended, {
  rules: {
    // CommonJS finds the packages through NODE_PATH, which ES modules ignore.
    "@typescript-eslint/no-require-imports": "off",
    // Express recognises an error handler by its four parameters.
    "@typescript-eslint/no-unused-vars": ["error", { argsIgnorePattern: "^_" }],
  },
});
