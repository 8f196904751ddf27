/** The certificate that the coordinator presents, and its renewal. A renewal does not affect open connections. */
import { createSecureContext, type SecureContext } from "node:tls";
import { isValidNow, readTlsIdentity, type TlsIdentity, type TlsOptions } from "#shared/net/server-tls.ts";
import { issueIdentity } from "./authority.ts";
import { CannotStart } from "./config.ts";
import type { Log } from "./log.ts";

const READ_FILES_EVERY_MS = 10_000;
/**
 * How often a certificate of the coordinator's own CA is checked for renewal. This is far more often than expiry
 * requires, so that the certificate is also replaced soon after the host's address changes or its clock is corrected.
 */
const ISSUE_EVERY_MS = 3_600_000;

export class ServedCertificate {
  readonly #load: () => TlsIdentity;
  readonly #log: Log;
  readonly isOwn: boolean;
  #identity: TlsIdentity;
  #lastError = "";
  context: SecureContext;

  /** Throws `CannotStart`. */
  constructor(folder: string, { files, names }: TlsOptions, log: Log) {
    if (files) this.#load = () => readTlsIdentity(files);
    else this.#load = () => issueIdentity(folder, names);
    this.#log = log;
    this.isOwn = files === null;
    try {
      this.#identity = this.#load();
    } catch (error) {
      throw new CannotStart((error as Error).message);
    }
    this.context = createSecureContext(this.#identity);
    setInterval(() => this.renew(false), this.isOwn ? ISSUE_EVERY_MS : READ_FILES_EVERY_MS).unref();
  }

  /** The root certificate of the chain, as PEM. Null if the chain has none, and so relies on the public CAs. */
  get ca(): string | null {
    return this.#identity.chain.findLast(({ issuer, subject }) => issuer === subject)?.toString() ?? null;
  }

  /**
   * Reloads the certificate, and keeps the current one if the new one is unusable. `isRequested` logs the result even
   * if nothing has changed.
   */
  renew(isRequested: boolean): void {
    try {
      const next = this.#load();
      const shouldLog = isRequested || (!this.isOwn && next.cert !== this.#identity.cert);
      if (!isValid(next) && isValid(this.#identity)) {
        throw new Error(`the new one is valid only from ${next.chain[0]?.validFrom} to ${next.chain[0]?.validTo}`);
      }
      if (next.cert !== this.#identity.cert) this.context = createSecureContext(next);
      [this.#identity, this.#lastError] = [next, ""];
      if (shouldLog) this.#log("info", `The certificate was loaded. It is valid until ${next.chain[0]?.validTo}.`);
    } catch (error) {
      const { message } = error as Error;
      if (isRequested || message !== this.#lastError)
        this.#log("error", `The old certificate stays in use: ${message}.`);
      this.#lastError = message;
    }
  }
}

function isValid({ chain: [leaf] }: TlsIdentity): boolean {
  return leaf !== undefined && isValidNow(leaf);
}
