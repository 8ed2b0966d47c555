// Turns the entries of a subscription into the texts that the edge takes.

import { failure } from "./error.js";
import { checkText } from "./json.js";
import type { Selection, Subscription, SubscriptionEntry } from "./types.js";

/** The result is a plain array, also if the application's is a proxy, which `postMessage` refuses. */
export function asText(selection: Selection): Subscription {
  if (!Array.isArray(selection)) return selection;
  // The edge refuses entries of other types.
  return selection.map((entry) => (entry && typeof entry === "object" ? entryText(entry) : entry));
}

function entryText({ collection, prefix = "", where = {}, ...others }: SubscriptionEntry): string {
  const [unknown] = Object.keys(others);
  if (unknown !== undefined) throw failure("malformed", `an entry of a subscription has no field ${JSON.stringify(unknown)}`);
  checkText(collection, "the collection in a subscription");
  checkText(prefix, "the prefix in a subscription");
  if (/[:/]/.test(collection)) throw failure("malformed", `${JSON.stringify(collection)} is no name of a collection`);
  const pairs = Object.entries(where).map(([field, value]) => {
    checkText(value, `the value of ${field} in a subscription`);
    return `${encodeURIComponent(field)}=${encodeURIComponent(value)}`;
  });
  return collection + (pairs.length > 0 ? `:${pairs.join(",")}` : "") + (prefix && `/${prefix}`);
}
