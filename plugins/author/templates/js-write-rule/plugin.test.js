import assert from 'node:assert/strict';
import test from 'node:test';

import { check } from './plugin.js';

test('only the office deletes', () => {
  const write = { before: { price: 100 }, after: null };
  assert.match(check({ ...write, roles: [] }), /Only the office/);
  assert.equal(check({ ...write, roles: ['office'] }), undefined);
});
