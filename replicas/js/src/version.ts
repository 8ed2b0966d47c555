// Tabs and cached modules of different releases must not mix.

/** The version in package.json. */
export const VERSION = "0.5.0";

/** Whether `version` is newer than `other`. A pre-release, such as `1.0.0-rc.1`, is older than its release. */
export function isNewer(version: string, other: string): boolean {
  const sortable = (text: string) => `${text.replace(/\d+/g, (digits) => digits.padStart(10, "0"))}~`;
  return sortable(version) > sortable(other);
}
