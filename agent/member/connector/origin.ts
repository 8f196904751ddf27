/** Tracks what the coordinator needs to recognise this connector's sessions on a server. Spec: SWITCH-13 */
import { networkInterfaces } from "node:os";
import { LASTING } from "#shared/domain/direct-sessions.ts";
import type { ConnectorReport, ConnectorOrigin } from "#shared/domain/messages.ts";
import { Deadline } from "../../os/deadline.ts";
import { MAX_CLIENTS } from "#shared/domain/wire/limits.ts";

/** A server can still count a session as lasting after it has ended here, and the count takes time to be reported. */
const PERIOD_MS = 2 * LASTING.maxIdleMs;

export class OriginWatch {
  readonly #period = new Deadline(PERIOD_MS);
  #addresses = listAddresses();
  #peak = 0;
  #previousPeak = 0;

  /** The result's `peak` covers at least the last PERIOD_MS. */
  record({ targets }: Pick<ConnectorReport, "targets">): ConnectorOrigin {
    if (this.#period.isExpired) {
      this.#period.restart();
      [this.#previousPeak, this.#peak, this.#addresses] = [this.#peak, 0, listAddresses()];
    }
    this.#peak = Math.max(this.#peak, ...targets.map(({ active }) => active));
    return { addresses: this.#addresses, peak: Math.max(this.#peak, this.#previousPeak) };
  }
}

/** Returns nothing if the list is unknown or too long. The connector's sessions may then come from any address. */
function listAddresses(): string[] {
  try {
    const all = Object.values(networkInterfaces()).flatMap((each) => each ?? []);
    const addresses = all.filter(({ internal, scopeid }) => !internal && !scopeid).map(({ address }) => address);
    return addresses.length > MAX_CLIENTS.addresses ? [] : addresses;
  } catch {
    return [];
  }
}
