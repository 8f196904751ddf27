/** What three servers have before Interrex takes them over, drawn from a seed. */
import type { EngineName } from "#shared/domain/position.ts";
import { seededRandom } from "../../sim/simulator/random.ts";

export const NAMES = ["db1", "db2", "db3"] as const;
export type Name = (typeof NAMES)[number];

export interface Case {
  engine: EngineName;
  /** With `create --watch` and `adopt`; otherwise by setup alone. */
  isWatched: boolean;
  /** The servers that are set to wait for `k` replicas. db1 is the primary. */
  waiting: Name[];
  k: number;
  /** MariaDB and MySQL: a commit waits for ever, or continues without a replica after a second. */
  isEndless: boolean;
  /** What the operator chooses when asked: to keep `k`, or the default. */
  keepsDurability: boolean;
  /** db3 applies late. */
  isDelayed: boolean;
  /** MariaDB: before the adoption the log gets a second GTID domain, and afterwards db2 gets a `gtid_domain_id` of its own. */
  hasDomains: boolean;
  /** The rest is for PostgreSQL. */
  manager: "patroni" | "repmgr";
  /** The manager must not promote db3. */
  isBarred: boolean;
  /** Whether the manager calls the servers as Interrex does. */
  hasSameNames: boolean;
  /** Patroni's key for permanent slots, whether the members are listed there, and its `ignore_slots`. */
  slotsKey: "slots" | "permanent_slots" | "permanent_replication_slots";
  listsMembers: boolean;
  ignored: Record<string, string>[];
}

export function drawCase(engine: EngineName, seed: number): Case {
  const random = seededRandom(seed).fork(engine);
  const drawn: Case = {
    engine,
    isWatched: random.chance(0.6),
    waiting: random.pick<Name[]>([[], ["db1"], ["db1"], ["db2"], [...NAMES], [...NAMES]]),
    k: engine === "mariadb" ? 1 : random.whole(1, 2),
    isEndless: random.chance(0.5),
    keepsDurability: random.chance(0.6),
    isDelayed: random.chance(0.5),
    hasDomains: engine === "mariadb" && random.chance(0.5),
    manager: random.pick(["patroni", "patroni", "repmgr"] as const),
    isBarred: engine === "postgres" && random.chance(0.6),
    hasSameNames: random.chance(0.6),
    slotsKey: random.pick(["slots", "permanent_slots", "permanent_replication_slots"] as const),
    listsMembers: random.chance(0.5),
    ignored: random.pick<Case["ignored"]>([[], [{ type: "physical" }], [{ database: "postgres", plugin: "pgoutput" }]]),
  };
  // A member that is never the primary does not acknowledge.
  return drawn.isBarred ? { ...drawn, k: 1 } : drawn;
}
