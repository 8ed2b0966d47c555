// The package's only error, and its form in messages.

/** The errors that arise in this package, with their status. All others come from the Rust edge. */
const STATUS = {
  malformed: 400,
  closed: 409,
  "in-use": 409,
  outdated: 409,
  "unsent-work": 409,
  destroyed: 410,
  internal: 500,
  unsupported: 501,
  unavailable: 503,
  "disk-full": 507,
};

/** A problem type of the HTTP API without `urn:skerry:problem:`, or one of this package. */
export type ErrorType =
  | keyof typeof STATUS
  | "collection-not-found"
  | "document-not-found"
  | "key-reused"
  | "not-allowed"
  | "not-writable-here"
  | "overloaded"
  | "precondition-failed"
  | "query-too-costly"
  | "refused"
  | "stranded-not-found"
  | "too-large"
  | "unauthenticated"
  | "unknown-base"
  | (string & {});

/** An error as plain data, which survives `postMessage`. */
export interface Problem {
  type: ErrorType;
  status: number;
  detail: string;
  outcome?: "unknown" | "not-proposed" | "here";
  path?: string;
  rule?: string;
  reason?: string;
}

export class SkerryError extends Error {
  override readonly name = "SkerryError";
  readonly type: ErrorType;
  /** The status that the HTTP API has for this type. */
  readonly status: number;
  /** `"unknown"` if a write may have been stored. Repeat it only with the same `idempotencyKey`. */
  declare readonly outcome?: Problem["outcome"];
  /** The JSON Pointer of the value that breaks a schema. */
  declare readonly path?: string;
  /** The rule of the schema that the value breaks. */
  declare readonly rule?: string;
  /**
   * A finer name beside the type: `"erased"` for a write to an erased document, and `"attachment-pending"` for a file
   * that its writer has not uploaded yet.
   */
  declare readonly reason?: string;

  constructor({ type, status, detail, outcome, path, rule, reason }: Problem) {
    super(detail);
    this.type = type;
    this.status = status;
    if (outcome !== undefined) this.outcome = outcome;
    if (path !== undefined) this.path = path;
    if (rule !== undefined) this.rule = rule;
    if (reason !== undefined) this.reason = reason;
  }
}

export function problem(type: keyof typeof STATUS, detail: string): Problem {
  return { type, status: STATUS[type], detail };
}

export function failure(type: keyof typeof STATUS, detail: string): SkerryError {
  return new SkerryError(problem(type, detail));
}

export function hasType(error: unknown, type: ErrorType): boolean {
  return error instanceof SkerryError && error.type === type;
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** Converts anything that was thrown. The Rust edge throws problem documents as JSON text. */
export function problemOf(error: unknown): Problem {
  if (error instanceof SkerryError) {
    const { type, status, message, outcome, path, rule, reason } = error;
    return { type, status, detail: message, outcome, path, rule, reason };
  }
  if (typeof error === "string" && error.startsWith("{")) {
    const document = JSON.parse(error) as Problem;
    return { ...document, type: document.type.replace("urn:skerry:problem:", "") };
  }
  return problem("internal", messageOf(error));
}
