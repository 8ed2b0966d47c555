declare const STATUS: {
    malformed: number;
    closed: number;
    "in-use": number;
    outdated: number;
    "unsent-work": number;
    destroyed: number;
    internal: number;
    unsupported: number;
    unavailable: number;
    "disk-full": number;
};
export type ErrorType = keyof typeof STATUS | "collection-not-found" | "document-not-found" | "key-reused" | "not-allowed" | "not-writable-here" | "overloaded" | "precondition-failed" | "query-too-costly" | "refused" | "stranded-not-found" | "too-large" | "unauthenticated" | "unknown-base" | (string & {});
export interface Problem {
    type: ErrorType;
    status: number;
    detail: string;
    outcome?: "unknown" | "not-proposed" | "here";
    path?: string;
    rule?: string;
    reason?: string;
}
export declare class SkerryError extends Error {
    readonly name = "SkerryError";
    readonly type: ErrorType;
    readonly status: number;
    readonly outcome?: Problem["outcome"];
    readonly path?: string;
    readonly rule?: string;
    readonly reason?: string;
    constructor({ type, status, detail, outcome, path, rule, reason }: Problem);
}
export declare function problem(type: keyof typeof STATUS, detail: string): Problem;
export declare function failure(type: keyof typeof STATUS, detail: string): SkerryError;
export declare function hasType(error: unknown, type: ErrorType): boolean;
export declare function messageOf(error: unknown): string;
export declare function problemOf(error: unknown): Problem;
export {};
