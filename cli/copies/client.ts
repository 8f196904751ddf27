/**
 * The administrator's requests for copies of a coordinator's stored state. Like those of `Client`, they throw a
 * Failure.
 */
import type { Address } from "#shared/domain/standby.ts";
import { type Create, type Dataservices, zDataservices } from "#shared/protocol/api.ts";
import {
  type CoordinatorSecrets,
  type Copy,
  type Pairing,
  type Side,
  zCopy,
  zSecrets,
  zSide,
} from "#shared/protocol/copies.ts";
import { type Access, askJson, checked } from "../client.ts";
import { Failure } from "../failure.ts";

const REQUEST_TIMEOUT_MS = 5_000;
const WHOLE_COPY_TIMEOUT_MS = 60_000;

/** Returns the client settings for exactly this address, without falling back to another coordinator. */
export function accessTo({ url, ca }: Address, token: string): Access {
  return { url: new URL(url), ca: ca ?? undefined, token, requestTimeoutMs: REQUEST_TIMEOUT_MS, isPinned: true };
}

export class CopyClient {
  readonly #access: Access;
  readonly #signal: AbortSignal;
  readonly #placed: string;

  /** `location` tells Cloudflare where to start the Durable Object of a dataservice that does not exist there yet. */
  constructor(access: Access, signal: AbortSignal, location?: Create["location"]) {
    this.#placed = location === undefined ? "" : `location=${location}`;
    this.#access = access;
    this.#signal = signal;
  }

  async list(): Promise<Dataservices> {
    return checked(zDataservices, await this.#ask({ method: "GET", path: "/v1/dataservices" }));
  }

  async secrets(): Promise<CoordinatorSecrets> {
    return checked(zSecrets, await this.#ask({ method: "GET", path: "/v1/secrets" }));
  }

  /** Returns this coordinator's side of the pair, or null if it has no such dataservice. */
  async side(name: string): Promise<Side | null> {
    try {
      const path = `/v1/copies/${name}/pair${this.#placed && `?${this.#placed}`}`;
      return checked(zSide, await this.#ask({ method: "GET", path }));
    } catch (error) {
      if (error instanceof Failure && error.parts.code === "unknown-dataservice") return null;
      throw error;
    }
  }

  async tell(name: string, body: Pairing): Promise<Side> {
    return checked(zSide, await this.#ask({ method: "PUT", path: `/v1/copies/${name}/pair`, body }));
  }

  async give(name: string, since = "", waitMs = 0): Promise<Copy> {
    const path = `/v1/copies/${name}?since=${encodeURIComponent(since)}&waitMs=${waitMs}`;
    return checked(zCopy, await this.#ask({ method: "GET", path }, since === "" ? WHOLE_COPY_TIMEOUT_MS : 2 * waitMs));
  }

  async noteBackup(name: string): Promise<void> {
    await this.#ask({ method: "POST", path: `/v1/copies/${name}/backups`, body: {} });
  }

  async take(body: Copy, to: "follow" | "restore" | "replace"): Promise<Side> {
    const path = `/v1/copies/${body.dataservice}?to=${to}${this.#placed && `&${this.#placed}`}`;
    return checked(
      zSide,
      await this.#ask({ method: "PUT", path, body }, body.since === "" ? WHOLE_COPY_TIMEOUT_MS : 0),
    );
  }

  /** Deletes the dataservice. The coordinator refuses if it has a primary, unless it is only a copy. */
  async remove(name: string): Promise<void> {
    await this.#ask({ method: "DELETE", path: `/v1/dataservices/${name}?confirm=${name}` });
  }

  #ask(request: Parameters<typeof askJson>[2], moreMs = 0): Promise<unknown> {
    const access = this.#access;
    const patient = moreMs === 0 ? access : { ...access, requestTimeoutMs: access.requestTimeoutMs + moreMs };
    return askJson(patient, this.#signal, request);
  }
}
