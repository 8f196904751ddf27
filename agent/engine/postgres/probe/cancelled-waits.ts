/**
 * Notices a commit that was waiting for a replica at one probe, and has ended by the next although no replica has
 * acknowledged anything. Its client may have got a success. Spec: LOSS-4
 */
import type { ServerHealth } from "#shared/domain/messages.ts";
import { formatLsn } from "#shared/domain/position.ts";
import type { Row } from "../connection/connection.ts";
import { parseAckSample } from "./query.ts";

export class CancelledWaits {
  #last: { waiting: string[]; acknowledged: string; mark: bigint } | null = null;
  /** The end of the WAL when the latest such commit was last seen waiting. */
  #until: bigint | null = null;

  update(row: Row): Pick<ServerHealth, "cancelledUntil"> {
    const [last, sample] = [this.#last, parseAckSample(row)];
    const [waiting, acknowledged] = [(row["waiting"] ?? []) as string[], String(row["acknowledged"])];
    this.#last = sample && { waiting, acknowledged, mark: sample.mark };
    const isStuck = last !== null && (acknowledged === last.acknowledged || acknowledged === "");
    if (isStuck && !new Set(last.waiting).isSubsetOf(new Set(waiting))) this.#until = last.mark;
    if (this.#until !== null && (sample?.hasPassed(this.#until) ?? true)) this.#until = null;
    return this.#until === null ? {} : { cancelledUntil: formatLsn(this.#until) };
  }
}
