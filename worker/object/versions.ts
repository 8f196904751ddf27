/** Which version each agent runs. It is only shown, so it is kept in memory: each poll says it again. */
import { RELEASE } from "#shared/domain/version.ts";
import type { Status } from "#shared/protocol/api.ts";

const NAMED = /^interrex-agent\/(\d[\w.+-]{0,31})(?: |$)/;
/** By protocol version, where only one release speaks it. The first release does not name itself. */
const ONLY_RELEASE: Record<number, string> = { 1: "0.1.0", 2: "0.2.0" };

export class AgentVersions {
  readonly #versions = new Map<string, string | undefined>();

  /** To be called for each poll that is accepted. */
  note({ host, protocol }: { host: string; protocol: number }, userAgent: string): void {
    this.#versions.set(host, NAMED.exec(userAgent)?.[1] ?? ONLY_RELEASE[protocol]);
  }

  /** The status with the coordinator's version, and with that of each agent as it was last heard. */
  addTo(status: Status): Status {
    const of = (host: string) => {
      const version = this.#versions.get(host);
      return version === undefined ? {} : { version };
    };
    return {
      ...status,
      coordinator: { ...status.coordinator, version: RELEASE },
      datasources: status.datasources.map((each) => ({ ...each, manager: { ...each.manager, ...of(each.member) } })),
      routers: status.routers.map((each) => ({ ...each, ...of(each.host) })),
    };
  }

  clear(): void {
    this.#versions.clear();
  }
}
