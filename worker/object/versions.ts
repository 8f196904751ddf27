/**
 * Tracks which version each agent runs. It is kept only in memory, because it is only displayed, and each poll repeats
 * it.
 */
import { RELEASE } from "#shared/domain/version.ts";
import type { Status } from "#shared/protocol/api.ts";

const USER_AGENT_PATTERN = /^interrex-agent\/(\d[\w.+-]{0,31})(?: |$)/;

export class AgentVersions {
  readonly #versions = new Map<string, string | undefined>();

  /** Call this for each accepted poll. */
  record(host: string, userAgent: string): void {
    this.#versions.set(host, USER_AGENT_PATTERN.exec(userAgent)?.[1]);
  }

  /** Returns the status with the coordinator's version, and the version that each agent last reported. */
  addTo(status: Status): Status {
    const versionField = (host: string) => {
      const version = this.#versions.get(host);
      return version === undefined ? {} : { version };
    };
    return {
      ...status,
      coordinator: { ...status.coordinator, version: RELEASE },
      datasources: status.datasources.map((each) => ({
        ...each,
        manager: { ...each.manager, ...versionField(each.member) },
      })),
      routers: status.routers.map((each) => ({ ...each, ...versionField(each.host) })),
    };
  }

  clear(): void {
    this.#versions.clear();
  }
}
