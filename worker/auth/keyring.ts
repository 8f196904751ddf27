/**
 * The seeds from which a dataservice's keys are derived, and the state of the current key rotation. A rotated key needs
 * both its seed and the Worker's secret, so neither a stolen secret nor a copy of the storage reveals it alone.
 */
import { randomBytes } from "node:crypto";
import type { DataserviceSecret, RotationStage } from "#shared/domain/secrets.ts";
import type { TrustedCas } from "#shared/domain/messages.ts";

export interface Keyring {
  /**
   * Changes with every change that the hosts must confirm. It is random, because a standby may take over with an
   * earlier revision, and a counter would then repeat values.
   */
  revision: string;
  /**
   * The number of the event that records the last change. Nothing may rely on that change until the standby has copied
   * this event.
   */
  event: number;
  /** The seed of each key. A key that has never been rotated has none. */
  seeds: Partial<Record<DataserviceSecret, string>>;
  /** The seed of the connectors' next CA. Clients can be given that CA's certificate before the rotation. */
  announcedSeed: string | null;
  trust: TrustedCas | null;
  rotation: {
    stage: RotationStage;
    secrets: DataserviceSecret[];
    seeds: Keyring["seeds"];
    /** The ids of the agent tokens that existed when the rotation began. */
    tokens: string[];
    by: string;
  } | null;
  /**
   * A rotation that is queued behind the current one. It cannot be merged into the current one: the hosts had already
   * learned those new secrets when it was requested, and one of them may have been shut out since.
   */
  next: { secrets: DataserviceSecret[]; by: string } | null;
}

const INITIAL_KEYRING: Keyring = {
  revision: "",
  event: 0,
  seeds: {},
  announcedSeed: null,
  trust: null,
  rotation: null,
  next: null,
};

export class KeyringTable {
  readonly #sql: SqlStorage;
  /** Every poll needs the keyring, so it is kept in memory. */
  #cached: Keyring | null = null;

  constructor(sql: SqlStorage) {
    this.#sql = sql;
  }

  read(): Keyring {
    if (this.#cached) return this.#cached;
    const [row] = this.#sql.exec<{ body: string }>("SELECT body FROM keyring");
    this.#cached = row ? (JSON.parse(row.body) as Keyring) : INITIAL_KEYRING;
    return this.#cached;
  }

  dropCache(): void {
    this.#cached = null;
  }

  write(keyring: Keyring): void {
    this.dropCache();
    this.#sql.exec("INSERT OR REPLACE INTO keyring (id, body) VALUES (1, ?)", JSON.stringify(keyring));
  }
}

export function newSeed(): string {
  return randomBytes(16).toString("hex");
}

/**
 * Returns the seed that is in use for `secret`. During a rotation, the new seed applies once the stage is `used` or
 * `retired`.
 */
export function getActiveSeed({ seeds, rotation }: Keyring, secret: DataserviceSecret): string | undefined {
  const isUsed = rotation?.stage === "used" || rotation?.stage === "retired";
  return (isUsed ? rotation.seeds[secret] : undefined) ?? seeds[secret];
}

/**
 * Returns a keyring that schedules these secrets for replacement by values that no host knows yet. `tokens` holds the
 * ids of all agent tokens.
 */
export function withRotation(
  keyring: Keyring,
  request: { secrets: readonly DataserviceSecret[]; by: string },
  tokens: string[],
): Keyring {
  const { rotation, next, announcedSeed } = keyring;
  const mergeSecrets = (others: readonly DataserviceSecret[] = []) => [...new Set([...others, ...request.secrets])];
  if (rotation && rotation.stage !== "begun")
    return { ...keyring, next: { ...request, secrets: mergeSecrets(next?.secrets) } };
  const secrets = mergeSecrets(rotation?.secrets);
  const seedFor = (secret: DataserviceSecret) =>
    secret === "connector-ca" ? (announcedSeed ?? keyring.seeds[secret] ?? newSeed()) : newSeed();
  const seeds = Object.fromEntries(secrets.map((secret) => [secret, seedFor(secret)]));
  return { ...keyring, revision: newSeed(), rotation: { stage: "begun", secrets, seeds, tokens, by: request.by } };
}
