/** What a member's defect means for elections, switches and readers. Spec: DEFECT-1 */

export interface DefectConsequences {
  /** How much the defect counts among the preferences of an election (CHOOSE-4). */
  grade: "grave" | "noticeable" | "slight";
  switch: "refused" | "needs-force" | "allowed";
  /** `avoid`: new readers go to another replica, if there is one. */
  readers: "none" | "avoid" | "allowed";
}

/** The ways in which a defect can hurt clients, the worst first, and what follows from each. */
export const HARMS = {
  "cannot-open": { grade: "grave", switch: "refused", readers: "allowed" },
  "stopped-replay": { grade: "grave", switch: "refused", readers: "avoid" },
  "wrong-results": { grade: "grave", switch: "needs-force", readers: "none" },
  // A replication filter may be intended, and may leave out nothing that readers need.
  "may-lack-rows": { grade: "grave", switch: "needs-force", readers: "avoid" },
  "lacks-code": { grade: "grave", switch: "needs-force", readers: "avoid" },
  "fails-as-primary": { grade: "grave", switch: "needs-force", readers: "allowed" },
  "refuses-logins": { grade: "noticeable", switch: "needs-force", readers: "avoid" },
  // This harm ends with a promotion, which cuts the readers' sessions and starts the SQL thread. So a switch is
  // allowed.
  "fails-as-replica": { grade: "noticeable", switch: "allowed", readers: "avoid" },
  "other-settings": { grade: "noticeable", switch: "allowed", readers: "allowed" },
  "may-fail-later": { grade: "slight", switch: "allowed", readers: "allowed" },
} as const satisfies Record<string, DefectConsequences>;
export type Harm = keyof typeof HARMS;

/** `summary` is the rest of a sentence that begins with the member's name. */
export type DefectKind = readonly [harm: Harm, summary: string];
