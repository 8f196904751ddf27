/** Keeps access to the coordinator and its standby during a rotation, while their token and their CA change. */
import { isPairActive } from "#shared/domain/standby.ts";
import { formatBaseUrl } from "#shared/net/http-target.ts";
import {
  type OwnSecrets,
  type OwnSecretsChange,
  type Rotation,
  type RotationRequest,
  zOwnSecrets,
  zRotation,
} from "#shared/protocol/rotation.ts";
import {
  type ClientSettings,
  requestJson,
  validateResponse,
  type Client,
  createClient,
  getConfiguredRoute,
} from "../client.ts";
import { CopyClient } from "../copies/client.ts";
import { Failure, failure } from "../failure.ts";
import type { Session } from "../session.ts";

export interface CoordinatorInfo extends OwnSecrets {
  url: string;
}

export class Coordinators {
  readonly #signal: AbortSignal;
  #access: ClientSettings;

  constructor(session: Session) {
    this.#signal = session.signal;
    this.#access = session.settings();
  }

  get token(): string {
    return this.#access.token ?? "";
  }

  /** A client for whichever coordinator is active. */
  get client(): Client {
    return createClient(this.#access, this.#signal);
  }

  get copies(): CopyClient {
    return new CopyClient(this.#access, this.#signal);
  }

  useToken(token: string): void {
    this.#access = { ...this.#access, token };
  }

  /** Adds `ca` to the CAs that are already trusted. */
  trust(ca: string): void {
    if (this.#access.ca !== undefined) this.#access = { ...this.#access, ca: this.#access.ca + ca };
  }

  async rotation(service: string, body?: Partial<RotationRequest>): Promise<Rotation> {
    const request = { method: body ? "POST" : "GET", path: `/v1/dataservices/${service}/rotation`, body } as const;
    try {
      return validateResponse(zRotation, await requestJson(this.#access, this.#signal, request));
    } catch (error) {
      if (!(error instanceof Failure) || error.parts.code !== "not-found") throw error;
      throw failure("not-carried", "the coordinator is too old to rotate secrets", "upgrade it");
    }
  }

  /**
   * Returns every active coordinator and standby, each with where it keeps its secrets. Without a standby, that is just
   * the configured coordinator. Throws if one does not respond.
   */
  async all(): Promise<CoordinatorInfo[]> {
    const sides = await Promise.all((await this.client.dataservices()).map((name) => this.copies.getSide(name)));
    const addresses = sides.flatMap((side) => (isPairActive(side?.pair) ? [side.pair.own, side.pair.other] : []));
    for (const { ca } of addresses) this.trust(ca ?? "");
    const urls =
      addresses.length > 0 ? addresses.map(({ url }) => url) : [formatBaseUrl(getConfiguredRoute(this.#access).url)];
    return Promise.all(
      [...new Set(urls)].map(async (url) => Object.assign(await this.changeSecrets(url, {}), { url })),
    );
  }

  async changeSecrets(url: string, body: OwnSecretsChange): Promise<OwnSecrets> {
    const access = { ...this.#access, url: new URL(url), isPinned: true } as const;
    return validateResponse(
      zOwnSecrets,
      await requestJson(access, this.#signal, { method: "PATCH", path: "/v1/secrets", body }),
    );
  }

  /** Whether the coordinator at exactly this URL rejects `token`. */
  async refuses(url: string, token: string): Promise<boolean> {
    const access = { ...this.#access, url: new URL(url), token, isPinned: true } as const;
    try {
      await createClient(access, this.#signal).dataservices();
      return false;
    } catch (error) {
      if (error instanceof Failure && error.parts.code === "unauthorized") return true;
      throw error;
    }
  }
}
