// Derives the types of a group's fields from the type `T` of the documents. The package does not export these types.

import type { Json } from "./types.js";

type Scalar = number | string | boolean;

// eslint-disable-next-line @typescript-eslint/no-empty-object-type -- It adds no field to a group.
export type NoValues = {};

/** `NoInfer` for TypeScript before 5.4. */
export type NotInferred<V> = [V][V extends unknown ? 0 : never];

/** The value of an item of `by`. */
export type GroupValue<T, Path> = Path extends "$key"
  ? string
  : Path extends `$${"hour" | "day" | "month" | "year"}(${string})`
    ? string | null
    : ValueAt<T, Path>;

export type GroupOrder<Field extends string> = `${"" | "-"}${Field | `$folded(${Field})`}`;

export type AggregateResult<T, Aggregate> = Aggregate extends "$count" | { $sum: string }
  ? number
  : Aggregate extends { $min: infer Path } | { $max: infer Path }
    ? Comparable<GroupValue<T, Path>> | null
    : number | null;

/** A missing value is `null`. A path that `T` lacks, or that passes through a list without `[]`, gives any JSON. */
type ValueAt<T, Path> = Path extends `${infer First}.${infer Rest}`
  ? ValueAt<ValueAt<T, First>, Rest>
  : Path extends `${infer List}[]`
    ? ElementOf<NonNullable<FieldOf<T, List>>>
    : FieldOf<T, Path>;

type FieldOf<T, Name> = T extends null
  ? null
  : Name extends keyof T
    ? UndefinedAsNull<T[Name]> | (string extends keyof T ? null : never)
    : Json;

type ElementOf<List> = List extends readonly (infer Element)[] ? Element : Json;
type UndefinedAsNull<V> = V extends undefined ? null : V;
type Comparable<V> = V extends Scalar | null ? V : Scalar;
