/** What happens to a session between the steps of its history. Spec: KEEP-1, KEEP-8 */
import { createHash } from "node:crypto";
import type { Move, Rig } from "./rig.ts";

export interface Disturbance {
  /** Nothing fails, so the session must not be cut, and the server must log hardly any more errors. Spec: KEEP-9 */
  isHarmless?: true;
  afterLogin?: (rig: Rig) => Promise<void>;
  /** Called when the session is outside a transaction. Resolves with null if it has left the session on its server. */
  afterStep: (rig: Rig, at: { step: unknown; isFirst: boolean; isLast: boolean }) => Promise<Move | null>;
}

const SWITCHES: Disturbance = { afterStep: (rig) => rig.move() };

/**
 * A failover follows most steps that the connector takes for harmless, which shows whether they were. After the others
 * it takes a snapshot, which must not change the session either.
 */
const FAILOVERS: Disturbance = {
  afterLogin: (rig) => rig.takeSnapshots(),
  afterStep: async (rig, { step, isLast }) => {
    // The lot depends only on the step, so that shrinking a history does not change it.
    const lot = createHash("sha256").update(JSON.stringify(step)).digest().readUInt8(0) / 256;
    if (rig.expectsSurvival) return isLast || lot < 0.6 ? rig.losePrimary() : null;
    if (lot < 0.05) return rig.losePrimary();
    await rig.takeSnapshots();
    return rig.expectsSurvival && lot < 0.6 ? rig.losePrimary() : null;
  },
};

/** For a written history: a snapshot follows the first step, and a failover the last. */
export const ONE_FAILOVER: Disturbance = {
  afterStep: async (rig, { isFirst, isLast }) => {
    if (isFirst) await rig.takeSnapshots();
    return isLast ? rig.losePrimary() : null;
  },
};

/** A snapshot follows each step, and the session stays on its server. */
export const ONLY_SNAPSHOTS: Disturbance = {
  isHarmless: true,
  afterStep: (rig) => rig.takeSnapshots().then(() => null),
};

export const DISTURBANCES = { switch: SWITCHES, failover: FAILOVERS, snapshots: ONLY_SNAPSHOTS };
