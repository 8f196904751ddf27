/** An operator's requests that are no operations: settings, orders for connectors, routers, sites and jobs. */
import type { SettingsChange } from "#shared/domain/settings-change.ts";
import type { FaultPorts } from "./faults.ts";
import type { Host } from "./host.ts";
import { LISTED_JOB_KINDS } from "#shared/domain/wire/limits.ts";

const SETTINGS: readonly SettingsChange[] = [
  { ttlMs: 9_000, pollMs: 2_000, suspicionMs: 3_000 },
  { ttlMs: 5_000, pollMs: 1_000, suspicionMs: 2_000 },
  { ttlMs: 3_000, pollMs: 500, suspicionMs: 1_500 },
];

const CHANGES: readonly ((ports: FaultPorts, host: Host) => void)[] = [
  ({ random, coordinator }) => coordinator.changeSettings(random.pick(SETTINGS)),
  ({ random, coordinator }, { name }) =>
    coordinator.changeHosts({ kind: "order-connector", name, order: random.pick(["online", "offline", "drain"]) }),
  ({ random, coordinator }) =>
    coordinator.changeHosts({ kind: random.pick(["add-router", "remove-router"]), name: "app1" }),
  changeSites,
  beginJob,
];

export function typeAnyChange(ports: FaultPorts, host: Host): void {
  ports.random.pick(CHANGES)(ports, host);
}

/** The checkers of sites go by those of the scenario, so a world with sites keeps them. */
function changeSites({ random, coordinator, hosts, scenario }: FaultPorts): void {
  if (scenario.hasSites) return coordinator.changeSettings({ syncSite: random.pick(["any", "local", "remote"]) });
  const site = random.pick(["east", null]);
  coordinator.changeHosts({ kind: "set-site", hosts: hosts.map(({ name }) => name), site });
}

function beginJob({ world, random, coordinator }: FaultPorts, { name }: Host): void {
  const job = random.pick(LISTED_JOB_KINDS);
  coordinator.requestJob({ kind: "begin", job, member: random.pick([name, null]) });
  if (random.chance(0.5)) world.after(random.between(0, 4_000), () => coordinator.requestJob({ kind: "cancel", job }));
  // By then the backup is complete.
  if (job === "backup")
    world.after(9_000, () => coordinator.requestJob({ kind: "begin", job: "verify", member: null }));
  if (random.chance(0.3)) coordinator.requestJob({ kind: "check", gapMs: 0 });
  if (random.chance(0.3)) coordinator.changeSettings({ verifyBackupEveryMs: random.pick([0, 1_000]) });
}
