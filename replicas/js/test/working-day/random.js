// Choices that depend only on a seed.

import { createHash } from "node:crypto";

export class Random {
  #seed;
  #draws = 0;

  constructor(seed) {
    this.#seed = seed;
  }

  hex(digits) {
    return createHash("sha256").update(`${this.#seed}/${this.#draws++}`).digest("hex").slice(0, digits);
  }

  bytes(count) {
    return createHash("shake128", { outputLength: count }).update(this.hex(64)).digest();
  }

  /** From 0 to `bound - 1`. */
  below(bound) {
    return Math.floor((parseInt(this.hex(8), 16) / 2 ** 32) * bound);
  }

  oneIn(count) {
    return this.below(count) === 0;
  }

  /** `undefined` if there are no items. */
  pick(items) {
    return items[this.below(items.length)];
  }

  shuffled(items) {
    const left = [...items];
    return items.map(() => left.splice(this.below(left.length), 1)[0]);
  }
}
