/** How a dataservice is installed: as the recommended pair, or as a seed draws it. */
import type { Random } from "../../sim/simulator/random.ts";

export interface Shape {
  /**
   * As in docs/install/pair.md: `economy`, `degrade`, automatic rebuilds, a distant coordinator, and connectors on the
   * members that keep sessions. Otherwise the settings are the defaults, and the connector has a host of its own.
   */
  isPair: boolean;
  members: 2 | 3;
  durability: "async" | "sync";
  /** Whether the WAL or the binary log is archived in a directory that all members share. */
  archive: boolean;
}

export function drawShape(random: Random, needs: Partial<Shape> = {}): Shape {
  if (needs.isPair ?? needs.members !== 3)
    return { isPair: true, members: 2, durability: "sync", archive: true, ...needs };
  return {
    isPair: false,
    members: random.pick([2, 3] as const),
    durability: random.pick(["async", "sync"] as const),
    archive: random.chance(0.5),
    ...needs,
  };
}

export function meets(shape: Shape, needs: Partial<Shape> = {}): boolean {
  return Object.entries(needs).every(([key, value]) => shape[key as keyof Shape] === value);
}

export function formatShape({ isPair, members, durability, archive }: Shape): string {
  return `${isPair ? "the pair" : `${members} members`}, ${durability}${archive ? ", archive" : ""}`;
}
