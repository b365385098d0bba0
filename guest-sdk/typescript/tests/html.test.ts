import assert from 'node:assert/strict';
import { test } from 'node:test';

import { html, Response } from '../src/index.ts';

const HOSTILE = `<i a='"'>&`;
const ESCAPED = '&lt;i a=&#39;&quot;&#39;&gt;&amp;';

test('text stays text in content and in attributes, and is escaped once', () => {
  const item = (text: string) => html`<li title="${text}" id='${text}'>${text}</li>`;
  const page = html`<ul>${[HOSTILE].map(item)}${[null, undefined, false, 0, 7n]}</ul>`;
  assert.equal(String(page), `<ul><li title="${ESCAPED}" id='${ESCAPED}'>${ESCAPED}</li>07</ul>`);
  const nested = html`<p title="${html`<b>`}">${html.raw('<b>')}`;
  assert.equal(String(nested), '<p title="&lt;b&gt;"><b>');
  assert.equal(Response.html(page).header('content-type'), 'text/html; charset=utf-8');
});

test('a link cannot run code', () => {
  const link = (url: string) => String(html`<a href="${url}">`).slice(9, -2);
  for (const url of ['https://a.example/b', '/a:b', 'mailto:a@b.example', '#a:b']) {
    assert.equal(link(url), url);
  }
  for (const url of ['javascript:a()', ' JavaScript:a()', 'java\nscript:a()', 'data:text/html,a']) {
    assert.equal(link(url), '#unsafe-url');
  }
  assert.equal(String(html`<a href="${'java'}${'script:a()'}">`), '<a href="java#unsafe-url">');
  assert.equal(String(html`<a href="/${'/a.example'}">`), '<a href="/%2Fa.example">');
  assert.equal(String(html`<a href="/s?q=${'a&b #'}">`), '<a href="/s?q=a%26b%20%23">');
  const script = html`<script src="/a.js?v=${1}"></script>`;
  assert.equal(String(script), '<script src="/a.js?v=1"></script>');
});

test('a value in a style attribute adds no declaration', () => {
  const styled = html`<p style="width: ${1.5}%; color: ${'red; top: 0'}">`;
  assert.equal(String(styled), '<p style="width: 1.5%; color: unset">');
});

test('a value is refused where escaping cannot make it safe', () => {
  const value = 'a';
  const templates = [
    () => html`<script>let a = "${value}"</script>`,
    () => html`<style>${value}</style>`,
    () => html`<!-- ${value} -->`,
    () => html`<a onclick="go('${value}')">`,
    () => html`<a href="javascript:${value}">`,
    () => html`<a href="${value}://b">`,
    () => html`<a title=${value}>`,
    () => html`<a ${value}="b">`,
    () => html`<a ${value}>`,
    () => html`<${value}>`,
    () => html`<a title="`,
    () => html`<script>`,
    () => html`<script data-a=it's>${value}</script>`,
    () => html`<script>a = "</script-a>"; ${value}</script>`,
    () => html`<script src="${value}"></script>`,
    () => html`<script src="/${value}"></script>`,
    () => html`<base href="https://${value}/">`,
    () => html`<a hx-on:click="go('${value}')">`,
    () => html`<set attributeName="href" to="${value}">`,
    () => html`<a href="&#32;${value}">`,
    () => html`<a href="${value}&colon;${value}">`,
  ];
  for (const template of templates) assert.throws(template, TypeError, String(template));
  assert.equal(String(html`<input ${html`checked`} ${false}>`), '<input checked >');
});
