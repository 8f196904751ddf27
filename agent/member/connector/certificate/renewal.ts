/**
 * The certificate that a connector presents, and its renewal. There is always a certificate, and replacing it does not
 * affect open sessions.
 */
import type { Logger } from "pino";
import { readIfExists } from "#shared/io/read-file.ts";
import { isValidNow, type CertificateFiles } from "#shared/net/server-tls.ts";
import { ConfigError, type AgentConfig } from "../../../config/config.ts";
import { writeDurably, readFileStamp } from "../../../os/files.ts";
import {
  parseIdentity,
  operatorFiles,
  operatorIdentity,
  selfSignedIdentity,
  storedFile,
  type ConnectorIdentity,
} from "./identity.ts";
import { listCertificateNames } from "./request.ts";

const READ_FILES_EVERY_MS = 10_000;
const READ_ADDRESSES_EVERY_MS = 60_000;
/** Renew daily, so the certificate outlasts a coordinator outage. */
const RENEW_EVERY_MS = 86_400_000;
const FIRST_RETRY_MS = 1_000;

export interface CertificateOptions {
  config: Pick<AgentConfig, "host" | "server" | "connector" | "state_directory">;
  /** Requests a certificate from the dataservice's CA, as `requestCertificate` does. */
  certify: (names: string[]) => Promise<string>;
  /** Whether the agent must start even if the operator's files are unusable, because it also manages a server. */
  mayWait: boolean;
  ending: AbortSignal;
  log: Pick<Logger, "info" | "warn" | "error">;
}

export class ConnectorCertificate {
  readonly #options: CertificateOptions;
  readonly #files: CertificateFiles | null;
  #identity: ConnectorIdentity;
  /** Identifies the version of the operator's files that was last loaded. */
  #stamp = "";
  /** The last certificate that this process got from the CA. */
  #issued: { names: string[]; wallMs: number } | null = null;
  #lastProblem = "";
  #retryMs = FIRST_RETRY_MS;

  /** Throws a ConfigError if the operator's files are unusable and `mayWait` is false. */
  constructor(options: CertificateOptions) {
    this.#options = options;
    this.#files = operatorFiles(options.config);
    this.#identity = (this.#files ? this.#loadInitial(this.#files) : this.#loadStored()) ?? selfSignedIdentity();
    void this.#refresh();
  }

  get identity(): ConnectorIdentity {
    return this.#identity;
  }

  /** Forces a renewal after the dataservice's CA has changed. Rejects if that fails. */
  async renewNow(): Promise<void> {
    this.#issued = null;
    if (!this.#files) await this.#renew();
  }

  #loadInitial(files: CertificateFiles): ConnectorIdentity | null {
    try {
      return operatorIdentity(files);
    } catch (error) {
      if (this.#options.mayWait) return null;
      throw new ConfigError([(error as Error).message]);
    }
  }

  #loadStored(): ConnectorIdentity | null {
    const path = storedFile(this.#options.config);
    try {
      const pem = readIfExists(path);
      return pem === null ? null : parseIdentity(pem, "dataservice");
    } catch {
      this.#options.log.warn(`${path} cannot be used: asking the coordinator for a new certificate`);
      return null;
    }
  }

  /** Reloads the operator's files or renews the certificate, and schedules the next run. Never rejects. */
  async #refresh(): Promise<void> {
    if (this.#options.ending.aborted) return;
    let waitMs = this.#files ? READ_FILES_EVERY_MS : READ_ADDRESSES_EVERY_MS;
    try {
      if (this.#files) this.#reload(this.#files);
      else await this.#renew();
      [this.#lastProblem, this.#retryMs] = ["", FIRST_RETRY_MS];
    } catch (error) {
      this.#logProblem((error as Error).message);
      waitMs = Math.min(waitMs, this.#retryMs);
      this.#retryMs = 2 * waitMs;
    }
    setTimeout(() => void this.#refresh(), waitMs).unref();
  }

  #reload(files: CertificateFiles): void {
    const stamp = readFileStamp(files.cert) + readFileStamp(files.key);
    if (stamp === this.#stamp) return;
    const next = operatorIdentity(files);
    if (!isValidNow(next.certificate)) {
      const { validFrom, validTo } = next.certificate;
      throw new Error(`connector.tls_cert_file ${files.cert} is valid only from ${validFrom} to ${validTo}: renew it`);
    }
    this.#install(next);
    this.#stamp = stamp;
  }

  /**
   * Requests a certificate from the CA, unless this process has a recent one with all the names. So every agent start
   * requests one, because the names or the CA may have changed.
   */
  async #renew(): Promise<void> {
    const { config, certify, ending, log } = this.#options;
    const names = listCertificateNames(config);
    const last = this.#issued;
    // `Math.abs` is needed, because the difference is negative after the clock was set back.
    const isFresh = last !== null && Math.abs(Date.now() - last.wallMs) < RENEW_EVERY_MS;
    if (isFresh && names.every((name) => last.names.includes(name))) return;
    const pem = await certify(names);
    if (ending.aborted) return;
    const next = parseIdentity(pem, "dataservice");
    if (!isValidNow(next.certificate)) {
      throw new Error("the new one is not valid now: set the clocks of this host and of the coordinator");
    }
    this.#install(next);
    this.#issued = { names, wallMs: Date.now() };
    try {
      writeDurably(storedFile(config), pem);
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException;
      log.warn(`${storedFile(config)} cannot be written (${code}): make its directory writable`);
    }
  }

  #install(next: ConnectorIdentity): void {
    const { validTo, subjectAltName: names } = next.certificate;
    this.#identity = next;
    this.#options.log.info({ source: next.source, names }, `the connector's certificate is valid until ${validTo}`);
  }

  #logProblem(why: string): void {
    if (why === this.#lastProblem || this.#options.ending.aborted) return;
    this.#lastProblem = why;
    const { source, certificate } = this.#identity;
    const meanwhile =
      source === "self-signed"
        ? "the connector shows a self-signed certificate, which clients that verify refuse"
        : `the connector keeps its certificate, whose end is ${certificate.validTo}`;
    this.#options.log[this.#files ? "error" : "warn"](`${meanwhile}: ${why}`);
  }
}
