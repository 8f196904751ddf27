/** The part of a dataservice's configuration that a seed draws. */
import type { Random } from "../../sim/simulator/random.ts";

export interface Shape {
  members: 2 | 3;
  durability: "async" | "sync";
  /** Whether the WAL or the binary log is archived in a directory that all members share. */
  archive: boolean;
}

export function drawShape(random: Random, needs: Partial<Shape> = {}): Shape {
  return {
    members: random.pick([2, 3] as const),
    durability: random.pick(["async", "sync"] as const),
    archive: random.chance(0.5),
    ...needs,
  };
}

export function meets(shape: Shape, needs: Partial<Shape> = {}): boolean {
  return Object.entries(needs).every(([key, value]) => shape[key as keyof Shape] === value);
}

export function formatShape({ members, durability, archive }: Shape): string {
  return `${members} members, ${durability}${archive ? ", archive" : ""}`;
}
