// A scope owns servers, browsers and folders, and releases them in reverse order.
// Every function of the test support that starts something takes the context of a test or a `Scope` as `owner`.

import { mkdtemp, realpath, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after } from "node:test";

export class Scope {
  #cleanups = [];

  defer(cleanup) {
    this.#cleanups.push(cleanup);
  }

  /** Runs all cleanups, even if one fails. */
  async close() {
    const errors = [];
    for (const cleanup of this.#cleanups.splice(0).reverse()) {
      try {
        await cleanup();
      } catch (error) {
        errors.push(error);
      }
    }
    if (errors.length > 0) throw errors[0];
  }
}

/** A scope that ends after the last test of the file. */
export function fileScope() {
  const scope = new Scope();
  after(() => scope.close());
  return scope;
}

const scopesOfTests = new WeakMap();

/** Runs `cleanup` when `owner` ends. */
export function defer(owner, cleanup) {
  if (owner instanceof Scope) return owner.defer(cleanup);
  if (!scopesOfTests.has(owner)) {
    const scope = new Scope();
    scopesOfTests.set(owner, scope);
    owner.after(() => scope.close());
  }
  scopesOfTests.get(owner).defer(cleanup);
}

export async function temporaryFolder(owner) {
  const folder = await realpath(await mkdtemp(join(tmpdir(), "skerry-js-")));
  defer(owner, () => rm(folder, { recursive: true, force: true, maxRetries: 5 }));
  return folder;
}
