// How people, amounts and changes are shown.

import type { Json, JsonObject } from "@skerry/edge";
import { PEOPLE } from "../people.js";

export const nameOf = (sub: string) => PEOPLE.find((person) => person.sub === sub)?.name ?? sub;

export const ownerOf = ({ assignee, team }: { assignee?: string | null; team?: string | null }) =>
  assignee ? nameOf(assignee) : team ? `team ${team}` : "nobody yet";

export const money = (cents: number) => (cents / 100).toLocaleString("en", { style: "currency", currency: "EUR" });

export const counted = (parts: [string, number][]) => parts.map(([part, count]) => `${count} × ${part}`).join(", ");

/** One phrase for each field that differs, such as `2 × valve`. Both documents come from a device, and can be any JSON. */
export function differences(before: JsonObject | null, after: JsonObject): string[] {
  const [old, now] = [new Map(fieldsOf(before ?? {})), new Map(fieldsOf(after))];
  return [...new Set([...old.keys(), ...now.keys()])].flatMap((path) => {
    const [from, to] = [old.get(path), now.get(path)];
    if (JSON.stringify(from) === JSON.stringify(to)) return [];
    if (path.startsWith("parts.") && typeof to === "number") return `${to - Number(from ?? 0)} × ${path.slice("parts.".length)}`;
    if (path.startsWith("notes.") && from === undefined) return `note ${JSON.stringify(to)}`;
    if (path.startsWith("photos.") && from === undefined) return "a photo";
    return to === undefined ? `remove ${path}` : `set ${path} to ${JSON.stringify(to)}`;
  });
}

function fieldsOf(object: JsonObject, prefix = ""): [string, Json][] {
  return Object.entries(object).flatMap(([name, value]): [string, Json][] =>
    value && typeof value === "object" && !Array.isArray(value) ? fieldsOf(value, `${prefix}${name}.`) : [[prefix + name, value]],
  );
}
