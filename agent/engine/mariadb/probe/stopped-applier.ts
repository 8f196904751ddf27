/** Finds a replica whose SQL thread somebody has stopped, as a backup does, and leaves it if it dies. */
import type { Trouble } from "#shared/domain/messages.ts";
import { troubleOf } from "../../trouble.ts";
import type { Row } from "../connection/connection.ts";

export class StoppedApplier {
  #isStopped = false;

  /**
   * `isAtRest`: whether the agent left the threads alone while `replica` was read. Both threads are stopped after a start, too; but a
   * replica that was found so stays so when an election stops its receiver.
   * Spec: CHOOSE-4
   */
  troubles(replica: Row | undefined, isAtRest: boolean): Trouble[] {
    if (replica?.["Slave_SQL_Running"] !== "No" || Number(replica["Last_SQL_Errno"]) !== 0) this.#isStopped = false;
    else if (isAtRest && replica["Slave_IO_Running"] !== "No") this.#isStopped = true;
    return this.#isStopped ? [troubleOf("replay-paused", "its SQL thread is stopped")] : [];
  }

  forget(): void {
    this.#isStopped = false;
  }
}
