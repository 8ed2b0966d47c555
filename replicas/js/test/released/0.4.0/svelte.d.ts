import type { SkerryError } from "./error.js";
import type { Live } from "./types.js";
export interface LiveState<V> {
    current: V | undefined;
    error: SkerryError | undefined;
}
export interface LiveStore<V> {
    subscribe(run: (state: LiveState<V>) => void): () => void;
}
export declare function liveStore<V>(live: Live<V>): LiveStore<V>;
