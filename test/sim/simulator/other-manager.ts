/**
 * Another manager runs a watched dataservice, and moves its primary at will. An operator types commands meanwhile, pauses it, and
 * adopts the servers, while its last move may still be under way. The usual faults follow.
 * Spec: TRIAL-1, TRIAL-4, TRIAL-5
 */
import type { FaultPorts } from "./faults.ts";
import type { Host } from "./host.ts";
import { typeAnyCommand } from "./operator.ts";
import type { Scenario } from "./scenario.ts";

export const WATCHED: Partial<Scenario> = {
  isWatched: true,
  primaryServes: true,
  hasConnectors: true,
  isUntimely: false,
  chaosUntilMs: 70_000,
  faults: [
    "server-crash",
    "machine-reboot",
    "agent-partition",
    "coordinator-crash",
    "operator-switch",
    "operator-recover",
  ],
  faultEveryMs: 5_000,
};

/** Calls `then` when an agent has taken a server over. */
export function runOtherManager(ports: FaultPorts, then: () => void): void {
  const { world, random, hosts, coordinator, checkers } = ports;
  const pausesAtMs = world.nowMs + random.between(5_000, 30_000);
  let isMoving = false;
  let lateMoves = random.whole(0, 3);
  const isTaken = (): boolean => hosts.some(({ isManaged }) => isManaged);
  /** It stops when it finds that it has lost the servers. */
  const later = (ms: number, act: () => void): void => void world.after(ms, () => isTaken() || act());
  const move = (): void => {
    if (isMoving) return;
    isMoving = true;
    movePrimary(ports, later, () => (isMoving = false));
  };
  const act = (): void => {
    if (world.nowMs >= pausesAtMs) {
      for (const host of hosts) host.otherManager = "paused";
      return adopt();
    }
    const host = random.pick(hosts);
    if (random.chance(0.4)) move();
    if (random.chance(0.2) && host.agent?.isAlive) host.crashAgent(random.between(100, 9_000));
    coordinator.command({ kind: "adopt" }, true);
    if (random.chance(0.5)) typeAnyCommand(ports, host);
    world.after(random.between(200, 3_000), () => {
      if (isTaken()) return checkers.fail("watch", "an agent has taken a server over while another manager acts");
      if (hosts.some(({ agent }) => hosts.some(({ name }) => agent?.connector?.leadsReadersTo(name))))
        return checkers.fail("watch", "a connector leads readers to a server that is only watched");
      act();
    });
  };
  const adopt = (): void => {
    if (isTaken()) return void world.after(random.between(0, 4_000), then);
    const isAccepted = coordinator.state !== null && coordinator.ask({ kind: "adopt" }, false) === null;
    if (isAccepted && lateMoves > 0) {
      lateMoves -= 1;
      later(random.between(0, 1_500), move);
    }
    if (isAccepted && random.chance(0.2))
      later(random.between(0, 1_500), () => coordinator.crash(random.between(0, 500)));
    world.after(random.between(500, 2_000), adopt);
  };
  act();
}

/** A failover, a switchover or a restart. Whatever cannot follow the next primary is copied anew. */
function movePrimary(
  { world, random, hosts }: FaultPorts,
  later: (ms: number, act: () => void) => void,
  done: () => void,
): void {
  const old = hosts.find(({ server }) => server.accepts);
  if (!old) return done();
  world.note("other-manager", `ends ${old.name}`);
  if (random.chance(0.5)) old.server.kill();
  else old.server.stopInOrder();
  later(random.pick([0, random.between(0, 300), random.between(300, 12_000)]), () => {
    const next = random.pick(hosts.filter((host) => host !== old));
    if (!next.server.promote(next.server.life ?? 0, Math.max(...hosts.map(({ server }) => server.timeline)))) {
      old.server.standbySignal = false;
      old.server.start(50);
      return later(100, done);
    }
    next.server.follow(null);
    for (const host of hosts) if (host !== next) repoint(host, next, random.chance(0.2));
    later(200, done);
  });
}

function repoint({ server }: Host, primary: Host, isMadeAnew: boolean): void {
  if (isMadeAnew || !server.isPrefixOf(primary.server)) server.becomeCopyOf(primary.server);
  server.standbySignal = true;
  server.follow(primary.server.endpoint);
  server.start(100);
}
