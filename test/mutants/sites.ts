/** Faults of sites and backups. */
import type { Fault } from "./fault.ts";

export const SITE_FAULTS: Fault[] = [
  {
    id: "site-left-unasked",
    rule: "SITE-1",
    what: "a failover leaves the site without an operator",
    file: "shared/core/cluster/sites.ts",
    search: 'siteFailover === "automatic"',
    replace: 'siteFailover !== ""',
  },
  {
    id: "site-never-catches-up",
    rule: "SITE-2",
    what: "a local successor does not fetch what a remote replica has",
    file: "shared/core/cluster/failover/candidates.ts",
    search: "(hasBegun || ready.includes(name))",
    replace: "hasBegun",
  },
  {
    id: "site-loss-unstated",
    rule: "SITE-3",
    what: "a failover to a site is called lossless if the old primary's last report is covered",
    file: "shared/core/cluster/failover/loss.ts",
    search: "isRead && isEndKnown && lost === 0",
    replace: "isEndKnown || lost === 0",
  },
  {
    id: "site-opens-with-any",
    rule: "SITE-4",
    what: "a new primary opens with local replicas in its sync set",
    file: "shared/core/cluster/durability/sync-sets.ts",
    search: "const others = acknowledgersFor(ctx, name);",
    replace: "const others = Object.keys(members).filter((other) => other !== name && !members[other]?.neverPrimary);",
  },
  {
    id: "site-degrades-unasked",
    rule: "SITE-4",
    what: "local replicas stand in for remote ones although commits are to wait",
    file: "shared/core/cluster/durability/placement.ts",
    search: ' && syncPolicy.onLoss === "degrade"',
    replace: "",
  },
  {
    id: "backup-outlives-switch",
    rule: "BACKUP-2",
    what: "a backup continues during a switch",
    file: "shared/core/cluster/jobs/records.ts",
    search: 'plan?.kind === "switch" ||',
    replace: "",
  },
];
