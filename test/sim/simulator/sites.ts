/** Worlds of two and three sites, which lose their power and their links while operators move between them. */
import type { FaultPorts } from "./faults.ts";
import type { Host } from "./host.ts";
import { type Random, seededRandom } from "./random.ts";
import type { Scenario } from "./scenario.ts";

export const SITES: Partial<Scenario> = {
  hasSites: true,
  isUntimely: false,
  faults: [
    "site-lost",
    "site-lost",
    "site-cut-off",
    "site-cut-off",
    "operator-site",
    "operator-site",
    "operator-recover",
    "site-left-behind",
    "site-left-behind",
    "operator-policy",
    "server-crash",
    "server-crash",
    "machine-reboot",
    "server-partition",
    "coordinator-crash",
  ],
  chaosUntilMs: 22_000,
  faultEveryMs: 4_000,
  taskFailureP: 0.02,
};

/** A letter for each member's site. */
const LAYOUTS = ["aab", "abb", "aabb", "aabb", "abc", "aabc"];

/** Members in the sites of one of these layouts, and their engine. */
export function drawLayout(random: Random, layouts: string[]): Pick<Scenario, "members" | "engine"> {
  const members = Array.from(random.pick(layouts), (site, index) => ({
    name: `db${index + 1}`,
    priority: random.whole(0, 2),
    site,
  }));
  const engine = random.pick(["postgres", "postgres", "mariadb", "mysql"] as const);
  return { members, engine };
}

export function withSites(scenario: Scenario): Scenario {
  if (!scenario.hasSites) return scenario;
  const random = seededRandom(scenario.seed).fork("sites");
  const { members, engine } = drawLayout(random, LAYOUTS);
  return {
    ...scenario,
    members,
    engine,
    ...(random.chance(0.3) && { coordinatorSite: random.pick(members).site }),
    durability: random.chance(0.7) ? "sync" : "async",
    syncPolicy: { ...scenario.syncPolicy, ...(engine === "mariadb" && { k: 1 }) },
    settings: {
      ...scenario.settings,
      // As across a link.
      pollInOperationMs: 100,
      siteFailover: random.chance(0.25) ? "automatic" : "manual",
      syncSite: random.pick(["remote", "remote", "local", "any"]),
    },
  };
}

/** The names in a host's site and those outside it, with the coordinator if it is in a site. */
function sidesOf({ members, coordinatorSite }: Scenario, host: Host): { inside: string[]; outside: string[] } {
  const all = [...members, ...(coordinatorSite ? [{ name: "coordinator", site: coordinatorSite }] : [])];
  const own = members.find(({ name }) => name === host.name)?.site;
  const named = (isInside: boolean) => all.filter(({ site }) => (site === own) === isInside).map(({ name }) => name);
  return { inside: named(true), outside: named(false) };
}

export function loseSite(ports: FaultPorts, host: Host): void {
  const { random, hosts, coordinator, scenario } = ports;
  const { inside } = sidesOf(scenario, host);
  const forMs = random.between(1_000, 18_000);
  for (const each of hosts) if (inside.includes(each.name)) each.powerOff(forMs + random.between(0, 2_000));
  if (inside.includes("coordinator")) coordinator.crash(forMs);
  callOperator(ports);
}

/** The site lives on, and its clients write. A coordinator in a third place sometimes still reaches it. */
export function cutSiteOff(ports: FaultPorts, host: Host): void {
  const { random, network, scenario } = ports;
  const { inside, outside } = sidesOf(scenario, host);
  if (!scenario.coordinatorSite && random.chance(0.6)) outside.push("coordinator");
  const [forMs, way] = [random.between(1_000, 18_000), random.pick(["both", "both", "out", "in"])];
  for (const a of inside) {
    for (const b of outside) {
      if (way !== "in") network.block(a, b, forMs);
      if (way !== "out") network.block(b, a, forMs);
    }
  }
  callOperator(ports);
}

/** A primary's last writes reach only other sites. */
export function leaveSiteBehind({ world, random, network, scenario }: FaultPorts, host: Host): void {
  const forMs = random.between(300, 2_000);
  for (const name of sidesOf(scenario, host).inside) network.block(host.name, name, forMs + 100);
  world.after(forMs, () => {
    if (!world.chaos) return;
    if (random.chance(0.5)) host.server.kill();
    else host.powerOff(random.between(5_000, 15_000));
  });
}

/** An impatient one, who does not look first. */
function callOperator(ports: FaultPorts): void {
  const { world, random } = ports;
  for (let tries = random.whole(0, 5); tries > 0; tries -= 1)
    world.after(random.between(1_000, 12_000), () => world.chaos && moveToSite(ports, "failover"));
}

export function moveToSite(
  { random, scenario, coordinator }: FaultPorts,
  kind: "switch" | "failover" = "switch",
): void {
  const { name, site } = random.pick(scenario.members.slice(random.whole(0, 2)));
  const where = random.chance(0.15) ? { to: name } : { to: null, site };
  coordinator.command(kind === "switch" ? { kind, ...where } : { kind, ...where, acceptLoss: random.chance(0.5) });
}

/** After the last fault an operator leaves a site in which nobody can take over. */
export function leaveLostSite({ scenario, coordinator }: Pick<FaultPorts, "scenario" | "coordinator">): void {
  if (coordinator.stored.durable.phase.kind !== "vacant") return;
  for (const { site } of scenario.members)
    if (site) coordinator.command({ kind: "failover", to: null, site, acceptLoss: true });
}
