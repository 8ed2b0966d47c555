import { type MaybeRefOrGetter, type Ref } from "vue";
import type { SkerryError } from "./error.js";
import type { Live } from "./types.js";
export interface LiveRefs<V> {
    current: Readonly<Ref<V | undefined>>;
    error: Readonly<Ref<SkerryError | undefined>>;
}
export declare function useLive<V>(source: MaybeRefOrGetter<Live<V> | undefined>, { keepPrevious }?: {
    keepPrevious?: boolean | undefined;
}): LiveRefs<V>;
