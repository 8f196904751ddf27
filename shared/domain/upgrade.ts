/** A major upgrade of PostgreSQL: the jobs that hosts run for it, and what the coordinator tells of its progress. */
import { formatDuration } from "./durations.ts";
import type { MemberName } from "./names.ts";

export type UpgradeFailure =
  /** A host has found a reason against the upgrade, and nothing has changed. */
  | "upgrade-refused"
  /** The dataservice stays on the old version, with every commit. */
  | "upgrade-undone"
  /** The primary has the new version, but something is left to do. */
  | "upgrade-unfinished"
  | "cancelled";

const NEWS = {
  checking: ({ to }) => `Checking every host for PostgreSQL ${to}, and rehearsing on a copy of the schema`,
  checked: ({ member, detail }) => `${member}: ${detail}`,
  warning: ({ member, detail }) => `WARNING: ${member}: ${detail}`,
  forecast: ({ ms = 0 }) => `Clients will wait for about ${formatDuration(Math.ceil(ms / 1_000) * 1_000)}`,
  pausing: ({ member }) => `Stopping ${member}. Open transactions get time to end, and then clients wait`,
  converting: ({ member, detail }) => `${detail} has every commit. Running pg_upgrade on ${member}`,
  committed: ({ member, to }) => `${member} runs PostgreSQL ${to}. From here on, the upgrade is not undone by itself`,
  opened: ({ member, ms = 0 }) => `${member} accepts writes, after a pause of ${(ms / 1_000).toFixed(1)} s`,
  linking: ({ member }) => `Upgrading ${member} with links to its own files`,
  cloning: ({ member, detail }) => `Cloning ${member}, because ${detail}`,
  joined: ({ member }) => `${member} is a replica again`,
  settled: ({ member, detail }) => `${member}: ${detail}`,
  "backing-up": () => "Taking and verifying a backup, because the new version cannot use the old ones",
  failed: ({ member, detail }) => `FAILED: ${member}: ${detail}`,
  returning: ({ member }) => `Going back to the old version, with ${member} as the primary`,
  abandoned: ({ member, detail }) => `Going back to the old version. ALL WRITES ON ${member} SINCE ${detail} ARE LOST`,
  left: ({ member, detail }) => `${member} is left to do: ${detail}`,
  completed: ({ to }) => `The dataservice runs PostgreSQL ${to}. \`upgrade finish\` deletes the old directories`,
  begun: ({ to }) =>
    `Nothing is checked, because the upgrade to ${to} has run. \`upgrade to ${to}\` repeats what is left of it`,
  removed: ({ member, detail }) => `${member}: ${detail}`,
} satisfies Record<string, (event: UpgradeFacts) => string>;

interface UpgradeFacts {
  to: number;
  member: MemberName;
  detail?: string;
  ms?: number;
}

export interface UpgradeEvent extends UpgradeFacts {
  kind: "upgrade-progress";
  op: number;
  news: keyof typeof NEWS;
}

export function describeUpgradeEvent(event: Omit<UpgradeEvent, "op">): string {
  return NEWS[event.news](event);
}
