import type { SkerryError } from "./error.js";
export type Json = null | boolean | number | string | Json[] | JsonObject;
export interface JsonObject {
    [field: string]: Json;
}
export type Subscription = "all" | string[];
export interface OpenOptions {
    name: string;
    cores: string[];
    token?: () => string | null | undefined | Promise<string | null | undefined>;
    subscription?: Subscription;
    storage?: "disk" | "memory";
    replica?: string;
    online?: boolean;
}
export interface Edge {
    collection<T = JsonObject>(name: string): Collection<T>;
    batch(writes: BatchWrite[], options?: BatchOptions): Promise<BatchResult>;
    readonly status: Live<Status>;
    readonly stranded: Live<Stranded[]>;
    retry(id: string): Promise<void>;
    discard(id: string): Promise<void>;
    subscribe(to: Subscription): Promise<void>;
    ready(): Promise<void>;
    sync(): Promise<void>;
    setOnline(online: boolean): void;
    close(): Promise<void>;
    destroy(options?: {
        discardUnsent?: boolean;
    }): Promise<void>;
}
export interface Collection<T = JsonObject> {
    readonly name: string;
    get(key: string): Promise<Doc<T> | null>;
    put(key: string, value: T, options?: WriteOptions): Promise<Written>;
    patch(key: string, patch: MergePatch<T>, options?: WriteOptions): Promise<Written>;
    operate(key: string, operation: Json, options?: WriteOptions): Promise<Written>;
    delete(key: string, options?: WriteOptions): Promise<Written>;
    conflicts(key: string): Promise<Conflicts>;
    settle(key: string, choices: Record<string, Choice>, options?: {
        ifMatch?: string;
    }): Promise<Written>;
    find(query?: Query<T>): Promise<Page<T>>;
    count(where?: Filter<T>, options?: {
        prefix?: string;
    }): Promise<number>;
    watch(query?: LiveQuery<T>): Live<Page<T>>;
}
export interface Live<V> {
    readonly current: V | undefined;
    readonly subscribe: (next: (value: V) => void, error?: (error: SkerryError) => void) => () => void;
}
export interface Doc<T = JsonObject> {
    key: string;
    value: T;
    etag: string;
    conflicts: number;
    state: "committed" | "provisional";
}
export interface Conditions {
    ifMatch?: string;
    ifNoneMatch?: "*";
    base?: string;
}
export interface WriteOptions extends Conditions {
    idempotencyKey?: string;
}
export interface Written {
    etag: string | null;
    change: "created" | "updated" | "unchanged" | "deleted";
}
export type MergePatch<T> = T extends readonly unknown[] ? T : T extends object ? {
    [Field in keyof T]?: MergePatch<T[Field]> | null;
} : T;
export type BatchWrite = Conditions & ({
    put: string;
    value: object;
} | {
    patch: string;
    value: object;
} | {
    operate: string;
    value: Json;
} | {
    delete: string;
} | {
    check: string;
});
export interface BatchOptions {
    read?: string[];
    idempotencyKey?: string;
}
export interface BatchResult {
    documents: Record<string, {
        etag: string | null;
        change?: Written["change"];
        value?: JsonObject;
    }>;
}
export type Path<T> = (keyof T & string) | (string & {});
export type Filter<T = JsonObject> = {
    [Field in Path<T>]?: unknown;
};
export interface LiveQuery<T = JsonObject> {
    where?: Filter<T>;
    sort?: Path<T>[];
    fields?: Path<T>[];
    limit?: number;
    prefix?: string;
}
export interface Query<T = JsonObject> extends LiveQuery<T> {
    cursor?: string | null;
}
export interface Page<T = JsonObject> {
    documents: Doc<T>[];
    cursor: string | null;
    complete: boolean;
}
export interface Conflicts {
    etag: string;
    conflicts: Conflict[];
    notes: JsonObject;
    fallback: string | null;
}
export interface Conflict {
    path: string;
    ancestor?: Json;
    candidates: Candidate[];
    shown?: Json;
    byPlugin: boolean;
}
export interface Candidate {
    value: Json;
    origin: string;
    sequence: number;
    time: number;
}
export type Choice = {
    candidate: number;
} | {
    value: Json;
} | "remove";
export interface StrandedChange {
    id: string;
    collection: string | null;
    key: string;
    time: number;
    wanted: {
        put: JsonObject;
    } | {
        patch: JsonObject;
    } | {
        operation: Json;
    } | {
        settle: Json;
    } | "delete";
    kind: string;
    detail: string;
}
export interface Stranded extends StrandedChange {
    transaction?: StrandedChange[];
}
export interface Status {
    replica: string;
    incarnation: number;
    core: string;
    connected: boolean;
    error: string | null;
    documents: number;
    unsent: number;
    stranded: number;
    copied: boolean;
    toCopy: number;
    divergences: number;
    withheld: number;
    needsToken: boolean;
    online: boolean;
    persistent: boolean;
    full: boolean;
}
