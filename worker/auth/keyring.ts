/**
 * The seeds from which a dataservice's keys are derived, and the state of the current key rotation. A rotated key needs
 * both its seed and the Worker's secret, so neither a stolen secret nor a copy of the storage reveals it alone.
 */
import { randomBytes } from "node:crypto";
import type { DataserviceSecret, RotationStage, TrustedCas } from "#shared/domain/secrets.ts";

export interface Keyring {
  /**
   * Changes with every change that the hosts must confirm. It is random rather than a counter, because a standby may
   * continue from an earlier revision.
   */
  revision: string;
  /** The number of the event that the standby's copy must include before anything may rely on the last change. */
  event: number;
  /** A key without a seed has never been rotated. */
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
   * A rotation that is queued behind the current one. It was requested after the hosts had learned the new secrets, and
   * one of those hosts may have lost its access since.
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

  constructor(sql: SqlStorage) {
    this.#sql = sql;
  }

  read(): Keyring {
    const [row] = this.#sql.exec<{ body: string }>("SELECT body FROM keyring");
    return row ? (JSON.parse(row.body) as Keyring) : INITIAL_KEYRING;
  }

  write(keyring: Keyring): void {
    this.#sql.exec("INSERT OR REPLACE INTO keyring (id, body) VALUES (1, ?)", JSON.stringify(keyring));
  }
}

export function newSeed(): string {
  return randomBytes(16).toString("hex");
}

/** Returns the seed that is in use for `secret`. During a rotation that is the new seed from the stage `used` on. */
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
