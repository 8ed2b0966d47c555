// Shares one source of values among the subscribers of a `Live`.

import type { SkerryError } from "./error.js";
import type { Live } from "./types.js";

/** Starts to deliver, never synchronously, and returns a function that stops it. After `fail` it has stopped. */
export type Source<V> = (emit: (value: V) => void, fail: (error: SkerryError) => void) => () => void;

interface Subscriber<V> {
  next: (value: V) => void;
  error: (error: SkerryError) => void;
}

export class LiveValue<V> implements Live<V> {
  current: V | undefined;
  readonly #source: Source<V>;
  readonly #subscribers = new Set<Subscriber<V>>();
  #stop: (() => void) | undefined;
  /** Whether `current` comes from the running source. */
  #isFresh = false;

  constructor(source: Source<V>) {
    this.#source = source;
  }

  // A property, because React calls it without `this`.
  readonly subscribe = (next: (value: V) => void, error = logUnhandled): (() => void) => {
    const subscriber = { next, error };
    this.#subscribers.add(subscriber);
    if (this.#isFresh) this.#tell(subscriber, this.current as V);
    this.#stop ??= this.#source(
      (value) => this.#emit(value),
      (error) => this.#fail(error),
    );
    return () => {
      if (this.#subscribers.delete(subscriber) && this.#subscribers.size === 0) this.#halt();
    };
  };

  #emit(value: V): void {
    this.current = value;
    this.#isFresh = true;
    for (const subscriber of this.#subscribers) this.#tell(subscriber, value);
  }

  /** In a microtask, so that a subscriber that throws disturbs neither the others nor the client. */
  #tell(subscriber: Subscriber<V>, value: V): void {
    queueMicrotask(() => {
      if (this.#subscribers.has(subscriber)) subscriber.next(value);
    });
  }

  #fail(error: SkerryError): void {
    for (const subscriber of this.#subscribers) queueMicrotask(() => subscriber.error(error));
    this.#subscribers.clear();
    this.#halt();
  }

  #halt(): void {
    this.#stop?.();
    this.#stop = undefined;
    this.#isFresh = false;
  }
}

function logUnhandled(error: SkerryError): void {
  if (error.type !== "closed" && error.type !== "destroyed") console.error("skerry: a live value has ended:", error);
}
