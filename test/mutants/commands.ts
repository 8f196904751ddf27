/** Faults by which a command succeeds although what it declares does not hold. */
import type { Fault } from "./fault.ts";

const CONFIRMATIONS = "shared/core/cluster/confirmations.ts";

export const COMMAND_FAULTS: Fault[] = [
  {
    id: "policy-unheard",
    rule: "COMMAND-2",
    what: "a policy counts as set before the agents have heard it",
    file: CONFIRMATIONS,
    search: "return !hasHeard || poll.policyVersion < durable.policyVersion || poll.awaitsFirewall === true;",
    replace: "return false;",
  },
  {
    id: "maintenance-before-firewall",
    rule: "COMMAND-2",
    what: "MAINTENANCE counts as set while the firewall still closes with the lease",
    file: CONFIRMATIONS,
    search: " || poll.awaitsFirewall === true",
    replace: "",
  },
  {
    id: "shun-before-connectors",
    rule: "COMMAND-2",
    what: "a replica counts as shunned while connectors send readers to it",
    file: CONFIRMATIONS,
    search: "if (poll?.connector === null) return false;",
    replace: "if (poll) return false;",
  },
  {
    id: "settings-unheard",
    rule: "COMMAND-2",
    what: "a setting counts as in force before the agents have heard it",
    file: CONFIRMATIONS,
    search: "return !hasHeard || (host === primary && !usesItsSyncSet(state, host));",
    replace: "return false;",
  },
  {
    id: "bar-unheard",
    rule: "COMMAND-2",
    what: "a token counts as revoked while the other agents still give their promises to its host",
    file: CONFIRMATIONS,
    search: "(!hasHeard || poll.protocol < KNOWS_BARS)",
    replace: "false",
  },
  {
    id: "connector-order-unheard",
    rule: "COMMAND-2",
    what: "a connector counts as offline while it lets clients in",
    file: CONFIRMATIONS,
    search: "(!hasHeard || !obeysOrder(state, poll))",
    replace: "false",
  },
  {
    id: "backup-cancelled-while-running",
    rule: "COMMAND-2",
    what: "a backup counts as cancelled while its tool runs",
    file: CONFIRMATIONS,
    search: " || runsUnordered(state, poll)",
    replace: "",
  },
  {
    id: "earlier-backup-counts",
    rule: "BACKUP-1",
    what: "the report of an earlier backup completes a new one",
    file: "shared/core/cluster/backups.ts",
    search: "return run?.id === orderId(record) ? run : null;",
    replace: "return run ?? null;",
  },
  {
    id: "forced-failover-drops-target",
    rule: "COMMAND-3",
    what: "a forced failover promotes another member than the one that was named",
    file: "shared/core/cluster/requests/commands.ts",
    search: "const aimed = { ...phase, target: to };",
    replace: "const aimed = phase;",
  },
  {
    id: "consent-covers-anybody",
    rule: "COMMAND-3",
    what: "the consent to a loss covers a candidate that was not shown",
    file: "shared/core/cluster/requests/site-failover.ts",
    search: "present.includes(shown.member) && ",
    replace: "",
  },
];
