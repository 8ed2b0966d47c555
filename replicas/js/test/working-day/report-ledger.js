// What the people have written into reports, and what must follow from it. Like ledger.js, this file imports nothing.

/** Each report begins with this line and note, which a save that is merged without a base would double. */
export const FIRST_ENTRY = "arrived";

export class ReportLedger {
  /** By key: `{ key, company, assignee, takenFrom }`. */
  reports = new Map();
  /** The saves that a device has acknowledged, by id: `{ id, sub, key, hasLine, hasBase, isDecided }`. The id is the note and the line. */
  saves = new Map();

  add(key, company, assignee) {
    this.reports.set(key, { key, company, assignee, takenFrom: new Set() });
  }

  assign(key, assignee) {
    const report = this.reports.get(key);
    if (report.assignee !== assignee) report.takenFrom.add(report.assignee);
    report.assignee = assignee;
  }

  /** Only the loss of a report lets a device or the core refuse a save. */
  mayBeRefused({ sub, key }) {
    return this.reports.get(key).takenFrom.has(sub);
  }

  /** The reports with sorted lines and notes. Each save counts once, unless it is in `waiting`. */
  expected(waiting) {
    const reports = {};
    for (const { key, company, assignee } of this.reports.values()) {
      const saves = [...this.saves.values()].filter((save) => save.key === key && !waiting.has(save.id));
      const entries = (some) => [FIRST_ENTRY, ...some.map(({ id }) => id)].toSorted();
      reports[key] = { company, assignee, lines: entries(saves.filter(({ hasLine }) => hasLine)), notes: entries(saves) };
    }
    return reports;
  }
}
