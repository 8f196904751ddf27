/** The agent's part in a rotation: it stores what a reply orders, uses it from then on, and reports that. Spec: TOKEN-7 */
import type { Logger } from "pino";
import type { Endpoint, Poll, Reply } from "#shared/domain/messages.ts";
import { MAX_SECRETS_WAIT_CHARS, type SecretsOrder, type SecretsReport } from "#shared/domain/secrets.ts";
import { certificatesIn } from "#shared/net/certificates.ts";
import type { AgentConfig } from "../../config/config.ts";
import type { ReplicationLogin } from "../../engine/replication-login.ts";
import { inForce, rotatedFile, withToken, writeBack, writeRotated } from "../../config/rotated-secrets.ts";
import { PasswordChange } from "./password.ts";

interface SecretsOptions {
  /** Its token, its CA and `rotated` are changed in place, for everybody who asks the coordinator. */
  config: AgentConfig;
  /** Null on a host without a server. */
  login: ReplicationLogin | null;
  /** Null unless the connector's certificate is from the dataservice's CA. */
  renewCertificate: (() => Promise<void>) | null;
  /** The coordinator is to be reached with another token or CA. */
  onCredentials: () => void;
  onNews: () => void;
  ending: AbortSignal;
  log: Logger;
}

export class Secrets {
  readonly #options: SecretsOptions;
  #revision: string | null = null;
  #primary: Endpoint | null = null;
  #password: PasswordChange | null = null;
  #unstored: string | null = null;
  #connector: { ca: string | undefined; waits: string | null } = { ca: undefined, waits: null };

  constructor(options: SecretsOptions) {
    this.#options = options;
    options.ending.addEventListener("abort", () => this.#password?.stop());
  }

  /** Nothing is reported before a reply has ordered anything. */
  reportIn(poll: Poll): Poll {
    if (this.#revision === null) return poll;
    const waits = this.#unstored ?? this.#connector.waits ?? this.#password?.waits ?? null;
    const secrets: SecretsReport = {
      // An order that could not be stored must come again.
      revision: this.#unstored === null && this.#connector.waits === null ? this.#revision : "unfinished",
      ...(waits !== null && { waits: waits.slice(0, MAX_SECRETS_WAIT_CHARS) }),
      ...(this.#password?.hasOwnLogin && { hasOwnLogin: true }),
    };
    return { ...poll, secrets };
  }

  /** Never throws. */
  hear({ secrets: order }: Reply): void {
    if (!order) return;
    this.#primary = order.password?.primary ?? null;
    const { login, onNews, log } = this.#options;
    this.#store(order);
    void this.#renewCertificate(order.connectorCa);
    if (order.revision === this.#revision) return;
    this.#revision = order.revision;
    this.#password?.stop();
    const primary = () => this.#primary;
    // The poll that confirms the last stage is sent before the next look at the server.
    const hasOwnLogin = this.#password?.hasOwnLogin ?? false;
    this.#password =
      login && order.password ? new PasswordChange(order.password, { login, primary, hasOwnLogin, onNews, log }) : null;
    // The reply is taken in first.
    setImmediate(onNews);
  }

  /** Nothing is used before it is on disk: the coordinator then ends the old one. */
  #store({ token, trust, peerKeys }: SecretsOrder): void {
    const { config, onCredentials, log } = this.#options;
    const rotated = {
      ...config.rotated,
      peerKeys,
      ...(trust && certificatesIn(trust.ca).length > 0 && { trust }),
      ...(token !== undefined && { token: withToken(config.rotated, token, config.token) }),
    };
    try {
      if (JSON.stringify(rotated) !== JSON.stringify(config.rotated)) writeRotated(config.state_directory, rotated);
      this.#unstored = null;
    } catch (error) {
      const why = `${rotatedFile(config.state_directory)} cannot be written (${(error as NodeJS.ErrnoException).code})`;
      if (this.#unstored !== why) log.error(`${why}: make its directory writable`);
      this.#unstored = why;
      return;
    }
    const next = inForce(rotated, config.configured);
    const isNews = next.token !== config.token || rotated.trust?.ca !== config.rotated.trust?.ca;
    if (next.token !== config.token) log.info("the agent has a new token");
    Object.assign(config, next, { rotated }, isNews && { configured: writeBack(config.configured, next) });
    if (isNews) onCredentials();
  }

  async #renewCertificate(ca: string | undefined): Promise<void> {
    const { renewCertificate, onNews } = this.#options;
    if (!renewCertificate || ca === this.#connector.ca) return;
    this.#connector = { ca, waits: "its connector gets a new certificate" };
    const attempt = this.#connector;
    try {
      await renewCertificate();
      attempt.waits = null;
      onNews();
    } catch (error) {
      Object.assign(attempt, { ca: undefined, waits: `no new certificate: ${(error as Error).message}` });
    }
  }
}
