/**
 * The agent's part in a rotation of secrets: it stores the new secrets from a reply, uses them from then on, and
 * reports that. Spec: TOKEN-7
 */
import type { Logger } from "pino";
import type { Endpoint, Poll, Reply, SecretsOrder, SecretsReport } from "#shared/domain/messages.ts";
import { parseCertificates } from "#shared/net/certificates.ts";
import type { AgentConfig } from "../../config/config.ts";
import type { ReplicationLogin } from "../../engine/replication-login.ts";
import { effectiveSecrets, rotatedFile, withToken, writeBack, writeRotated } from "../../config/rotated-secrets.ts";
import { PasswordChange } from "./password.ts";
import { MAX_SECRETS_WAIT_CHARS } from "#shared/domain/wire/limits.ts";

interface SecretsOptions {
  /** Its token, CA and `rotated` are modified in place, so that every client of the coordinator sees them. */
  config: AgentConfig;
  /** Null on a host without a server. */
  login: ReplicationLogin | null;
  /** Null unless the connector's certificate is from the dataservice's CA. */
  renewCertificate: (() => Promise<void>) | null;
  /** Called when the token or the CA for the coordinator has changed. */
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
  #writeError: string | null = null;
  #connector: { ca: string | undefined; waits: string | null } = { ca: undefined, waits: null };

  constructor(options: SecretsOptions) {
    this.#options = options;
    options.ending.addEventListener("abort", () => this.#password?.stop());
  }

  /** Adds the rotation's status to a poll. Nothing is added until a reply has carried a `secrets` field. */
  addReport(poll: Poll): Poll {
    if (this.#revision === null) return poll;
    const waits = this.#writeError ?? this.#connector.waits ?? this.#password?.waits ?? null;
    const secrets: SecretsReport = {
      // The revision is confirmed only once the secrets are stored and the certificate is renewed. Until then the
      // coordinator sends it again.
      revision: this.#writeError === null && this.#connector.waits === null ? this.#revision : "unfinished",
      ...(waits !== null && { waits: waits.slice(0, MAX_SECRETS_WAIT_CHARS) }),
      ...(this.#password?.hasOwnLogin && { hasOwnLogin: true }),
    };
    return { ...poll, secrets };
  }

  /** Stores and applies the secrets in a reply. Never throws. */
  handleReply({ secrets: order }: Reply): void {
    if (!order) return;
    this.#primary = order.password?.primary ?? null;
    const { login, onNews, log } = this.#options;
    this.#store(order);
    void this.#renewCertificate(order.connectorCa);
    if (order.revision === this.#revision) return;
    this.#revision = order.revision;
    this.#password?.stop();
    const primary = () => this.#primary;
    // `hasOwnLogin` is carried over from the previous stage of the rotation, because the poll that confirms the last
    // stage is sent before the server is checked again.
    const hasOwnLogin = this.#password?.hasOwnLogin ?? false;
    this.#password =
      login && order.password ? new PasswordChange(order.password, { login, primary, hasOwnLogin, onNews, log }) : null;
    // Deferred, so that the rest of the reply is handled first.
    setImmediate(onNews);
  }

  /**
   * Writes the new secrets to disk, and only then uses them. The coordinator revokes the old secret after that, so a
   * restart must not lose the new one.
   */
  #store({ token, trust, peerKeys }: SecretsOrder): void {
    const { config, onCredentials, log } = this.#options;
    const rotated = {
      ...config.rotated,
      peerKeys,
      ...(trust && parseCertificates(trust.ca).length > 0 && { trust }),
      ...(token !== undefined && { token: withToken(config.rotated, token, config.token) }),
    };
    try {
      if (JSON.stringify(rotated) !== JSON.stringify(config.rotated)) writeRotated(config.state_directory, rotated);
      this.#writeError = null;
    } catch (error) {
      const why = `${rotatedFile(config.state_directory)} cannot be written (${(error as NodeJS.ErrnoException).code})`;
      if (this.#writeError !== why) log.error(`${why}: make its directory writable`);
      this.#writeError = why;
      return;
    }
    const next = effectiveSecrets(rotated, config.configured);
    const hasChanged = next.token !== config.token || rotated.trust?.ca !== config.rotated.trust?.ca;
    if (next.token !== config.token) log.info("the agent has a new token");
    Object.assign(config, next, { rotated }, hasChanged && { configured: writeBack(config.configured, next) });
    if (hasChanged) onCredentials();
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
