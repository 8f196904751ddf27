/** What a case of the repair checker declares. Every file in `cases/` exports its cases as `CASES`. */
import type { EngineName } from "#shared/domain/position.ts";
import type { Settings } from "#shared/domain/settings.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import type { Pristine } from "../../support/harness/pristine.ts";
import type { Shape } from "./shape.ts";
import type { Testbed } from "./testbed.ts";

export type Cleanup = () => Promise<void> | void;

export interface Case {
  /** Such as `typed/reset-master/primary`. The first part is the family: `typed`, `repair`, `disk`, `outage`, `hidden` or `report`. */
  name: string;
  engines: readonly EngineName[];
  /** What the seed may not draw. */
  needs?: Partial<Shape>;
  /** A case that has this gets a dataservice of its own. The others share one for as long as they pass. */
  setup?: Setup | undefined;
  /** Begins with a healthy dataservice, to which a client writes five times a second. */
  inject: (testbed: Testbed) => Promise<Fault>;
}

export interface Setup {
  /** Further keys of `[server]` in every agent.toml. `rebuild` is `clone` unless it is given. */
  server?: Record<string, string>;
  /** Settings of the dataservice that differ from those of its shape. */
  settings?: Partial<Settings>;
  /** For PostgreSQL: the oldest installed version instead of the newest. */
  isOldestVersion?: boolean;
  /** Runs before the first server starts. Its result runs when all processes have ended, before the files are removed. */
  beforeStart?: (members: readonly RealMember[], pristine: Pristine) => Promise<Cleanup | void> | Cleanup | void;
}

/** What the operator finds, and what the repair may cost. */
export interface Fault {
  /** One problem in `ls` must match this, as `member code: detail remedy`, before the operator does anything. */
  cause?: RegExp;
  /** The cause need not be named if the dataservice is healthy without a command. */
  mayBeHarmless?: boolean;
  /** The cause keeps a server from starting. Nobody can know that before a start, so the operator may type one remedy first. */
  showsAtStart?: boolean;
  /** What the operator does once `ls` has named the cause, such as freeing space. It does not count as a command. */
  removeCause?: () => Promise<void> | void;
  /** The fault puts commits at stake: they may be lost if `writes-lost` says so, and remedies may use force. */
  mayLose?: boolean;
  /** No member's data directory may be replaced by a clone. */
  forbidsClone?: boolean;
  /** The member whose own settings the fault has deleted, so that no repair can keep them. */
  withoutOwnSettings?: string;
  /** Further assertions, made when every member is back. */
  verify?: () => Promise<void> | void;
}

/** The product has failed a case. Any other error is a fault of the case or of the machine. */
export class Finding extends Error {
  override name = "Finding";
}
