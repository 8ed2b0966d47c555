// Encodes the application's values, and refuses those that JSON would silently change.

import { failure, messageOf, SkerryError } from "./error.js";

/** A field that is `undefined` is left out, and an object with `toJSON`, such as a date, becomes its result. */
export function encode(value: object, subject: string): string {
  return stringify(value, subject, "omit");
}

/** Also refuses a field that is `undefined`: without that condition, a filter would match more documents. */
export function checkFilter(filter: unknown): void {
  stringify(filter, "the filter", "refuse");
}

export function checkText(value: unknown, subject: string): asserts value is string {
  if (typeof value !== "string") throw failure("malformed", `${subject} must be a string, but is ${typeof value}`);
}

export function checkObject(value: unknown, subject: string): void {
  const isObject = typeof value === "object" && value !== null && !Array.isArray(value);
  if (!isObject) throw failure("malformed", `${subject} must be an object`);
}

/** A misspelled condition or key must not be ignored: the write would happen without it. */
export function refuseUnknown(options: object, known: string): void {
  const [name] = Object.keys(options);
  if (name !== undefined) throw failure("malformed", `there is no option ${name}: use ${known}`);
}

function stringify(whole: unknown, subject: string, undefinedFields: "omit" | "refuse"): string {
  function check(this: Record<string, unknown>, field: string, value: unknown): unknown {
    if (value === undefined && undefinedFields === "omit" && !Array.isArray(this)) return value;
    // A Buffer has a `toJSON` too.
    const found = ArrayBuffer.isView(this[field]) ? this[field] : value;
    const flaw = value === null && this[field] instanceof Date ? "an invalid Date" : flawOf(found);
    if (flaw === undefined) return value;
    const place = field === "" ? `is ${flaw}` : `has ${flaw} at ${JSON.stringify(field)}`;
    throw failure("malformed", `${subject} ${place}, which JSON cannot represent`);
  }
  try {
    return JSON.stringify(whole, check);
  } catch (error) {
    throw error instanceof SkerryError ? error : failure("malformed", `${subject} is not JSON: ${messageOf(error)}`);
  }
}

function flawOf(value: unknown): string | undefined {
  switch (typeof value) {
    case "string":
    case "boolean":
      return undefined;
    case "number":
      return Number.isFinite(value) ? undefined : String(value);
    case "undefined":
      return "undefined";
    case "bigint":
      return "a BigInt";
    case "object": {
      if (value === null || Array.isArray(value)) return undefined;
      const tag = Object.prototype.toString.call(value);
      return tag === "[object Object]" ? undefined : `an object of the class ${tag.slice("[object ".length, -1)}`;
    }
    default:
      return `a ${typeof value}`;
  }
}
