import type { SkerryError } from "./error.js";
import type { AggregateResult, GroupOrder, GroupValue, NotInferred } from "./inference.js";
export type Json = null | boolean | number | string | Json[] | JsonObject;
export interface JsonObject {
    [field: string]: Json;
}
export type Subscription = "all" | string[];
export interface SubscriptionEntry {
    collection: string;
    prefix?: string;
    where?: Record<string, string>;
}
export type Selection = Subscription | (string | SubscriptionEntry)[];
export interface OpenOptions {
    name: string;
    cores: string[];
    token?: () => string | null | undefined | Promise<string | null | undefined>;
    subscription?: Selection;
    storage?: "disk" | "memory";
    replica?: string;
    app?: string;
    online?: boolean;
    attachments?: AttachmentOptions;
    worker?: () => {
        postMessage(message: unknown): void;
        terminate(): void;
    };
    modules?: ModuleUrls;
}
export interface ModuleUrls {
    edge?: string;
    plugins?: string;
    schemas?: string;
}
export interface AttachmentOptions {
    eager?: string[];
    cacheBytes?: number;
}
export interface TransferOptions {
    onProgress?: (done: number, total: number) => void;
    signal?: AbortSignal;
}
export interface AttachmentStatus {
    unsent: number;
    unsentBytes: number;
    missing: number;
    storedBytes: number;
    error: string | null;
}
export interface Edge {
    collection<T = JsonObject>(name: string): Collection<T>;
    batch(writes: BatchWrite[], options?: BatchOptions): Promise<BatchResult>;
    readonly status: Live<Status>;
    readonly stranded: Live<Stranded[]>;
    retry(id: string): Promise<void>;
    discard(id: string): Promise<void>;
    subscribe(to: Selection): Promise<void>;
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
    complete?: false;
}
export type Path<T> = (keyof T & string) | (string & {});
export type Filter<T = JsonObject> = {
    [Field in Path<T>]?: unknown;
};
export interface Search<T = JsonObject> {
    text: string;
    fields?: readonly Path<T>[];
}
export interface LiveQuery<T = JsonObject> {
    where?: Filter<T>;
    sort?: (Path<T> | `$folded(${keyof T & string})`)[];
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
export type GroupPath<T> = Path<T> | `$${"day" | "month" | "year"}(${keyof T & string})`;
export type Aggregate<T = JsonObject> = "$count" | {
    $sum: Path<T>;
} | {
    $avg: Path<T>;
} | {
    $min: Path<T>;
} | {
    $max: Path<T>;
};
export type Aggregates<T = JsonObject> = Record<string, Aggregate<T>>;
export interface GroupQuery<T = JsonObject, By = GroupPath<T>, Values = Aggregates<T>> {
    where?: Filter<T>;
    by?: readonly By[];
    values?: Values;
    offset?: string;
    sort?: readonly NotInferred<GroupOrder<(By | keyof Values) & string>>[];
    limit?: number;
    prefix?: string;
}
export type Group<T, By, Values> = {
    [Field in By & string]: GroupValue<T, Field>;
} & {
    -readonly [Name in keyof Values]: AggregateResult<T, Values[Name]>;
};
export interface Groups<Row = JsonObject> {
    groups: Row[];
    more: boolean;
    skipped: Partial<Record<string, number>>;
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
    waiting?: boolean;
    question?: string;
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
