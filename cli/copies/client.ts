/**
 * The administrator's requests for copies of a coordinator's stored state. Like those of `Client`, they throw a
 * Failure.
 */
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
import { type ClientSettings, requestJson, validateResponse } from "../client.ts";
import { Failure } from "../failure.ts";
import type { CoordinatorAddress } from "#shared/domain/messages.ts";

const REQUEST_TIMEOUT_MS = 5_000;
const WHOLE_COPY_TIMEOUT_MS = 60_000;

/** Returns the client settings for exactly this address, without falling back to another coordinator. */
export function pinnedSettings({ url, ca }: CoordinatorAddress, token: string): ClientSettings {
  return { url: new URL(url), ca: ca ?? undefined, token, requestTimeoutMs: REQUEST_TIMEOUT_MS, isPinned: true };
}

export class CopyClient {
  readonly #access: ClientSettings;
  readonly #signal: AbortSignal;
  readonly #locationQuery: string;

  /** `location` tells Cloudflare where to start the Durable Object of a dataservice that does not exist there yet. */
  constructor(access: ClientSettings, signal: AbortSignal, location?: Create["location"]) {
    this.#locationQuery = location === undefined ? "" : `location=${location}`;
    this.#access = access;
    this.#signal = signal;
  }

  async list(): Promise<Dataservices> {
    return validateResponse(zDataservices, await this.#request({ method: "GET", path: "/v1/dataservices" }));
  }

  async secrets(): Promise<CoordinatorSecrets> {
    return validateResponse(zSecrets, await this.#request({ method: "GET", path: "/v1/secrets" }));
  }

  /**
   * Returns this coordinator's `Side`: its role for the dataservice, and what it knows of its partner (active or
   * standby). Returns null if it has no such dataservice.
   */
  async getSide(name: string): Promise<Side | null> {
    try {
      const path = `/v1/copies/${name}/pair${this.#locationQuery && `?${this.#locationQuery}`}`;
      return validateResponse(zSide, await this.#request({ method: "GET", path }));
    } catch (error) {
      if (error instanceof Failure && error.parts.code === "unknown-dataservice") return null;
      throw error;
    }
  }

  async putPair(name: string, body: Pairing): Promise<Side> {
    return validateResponse(zSide, await this.#request({ method: "PUT", path: `/v1/copies/${name}/pair`, body }));
  }

  async getCopy(name: string, since = "", waitMs = 0): Promise<Copy> {
    const path = `/v1/copies/${name}?since=${encodeURIComponent(since)}&waitMs=${waitMs}`;
    return validateResponse(
      zCopy,
      await this.#request({ method: "GET", path }, since === "" ? WHOLE_COPY_TIMEOUT_MS : 2 * waitMs),
    );
  }

  async recordBackup(name: string): Promise<void> {
    await this.#request({ method: "POST", path: `/v1/copies/${name}/backups`, body: {} });
  }

  async putCopy(body: Copy, to: "follow" | "restore" | "replace"): Promise<Side> {
    const path = `/v1/copies/${body.dataservice}?to=${to}${this.#locationQuery && `&${this.#locationQuery}`}`;
    return validateResponse(
      zSide,
      await this.#request({ method: "PUT", path, body }, body.since === "" ? WHOLE_COPY_TIMEOUT_MS : 0),
    );
  }

  /**
   * Deletes the dataservice. If the dataservice has a primary, the coordinator refuses, unless it holds only a
   * standby's copy.
   */
  async remove(name: string): Promise<void> {
    await this.#request({ method: "DELETE", path: `/v1/dataservices/${name}?confirm=${name}` });
  }

  #request(request: Parameters<typeof requestJson>[2], extraTimeoutMs = 0): Promise<unknown> {
    const access = this.#access;
    const extended =
      extraTimeoutMs === 0 ? access : { ...access, requestTimeoutMs: access.requestTimeoutMs + extraTimeoutMs };
    return requestJson(extended, this.#signal, request);
  }
}
