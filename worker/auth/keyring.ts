/**
 * What a dataservice's keys are made of besides the Worker's secret, and the rotation that is under way. A key needs both, so
 * neither a stolen secret nor a copy of the storage alone gives one that was rotated.
 */
import { randomBytes } from "node:crypto";
import type { DataserviceSecret, RotationStage, Trust } from "#shared/domain/secrets.ts";

export interface Keyring {
  /** Changes with everything that the hosts must confirm. Random, because a standby may continue from an earlier one. */
  revision: string;
  /** The event that a standby's copy must include before anything builds on the last change. */
  event: number;
  /** A key without a seed has never been rotated. */
  seeds: Partial<Record<DataserviceSecret, string>>;
  /** That of the connectors' next CA, which clients can be given beforehand. */
  announcedSeed: string | null;
  trust: Trust | null;
  rotation: {
    stage: RotationStage;
    secrets: DataserviceSecret[];
    seeds: Keyring["seeds"];
    /** The ids of the agents' tokens at its beginning. */
    tokens: string[];
    by: string;
  } | null;
  /** Asked for when the hosts already knew the new ones. One of these hosts may have been shut out since. */
  next: { secrets: DataserviceSecret[]; by: string } | null;
}

const FIRST: Keyring = {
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
    return row ? (JSON.parse(row.body) as Keyring) : FIRST;
  }

  write(keyring: Keyring): void {
    this.#sql.exec("INSERT OR REPLACE INTO keyring (id, body) VALUES (1, ?)", JSON.stringify(keyring));
  }
}

export function newSeed(): string {
  return randomBytes(16).toString("hex");
}

/** The seed of a key as it is in use. */
export function seedOf({ seeds, rotation }: Keyring, secret: DataserviceSecret): string | undefined {
  const isUsed = rotation?.stage === "used" || rotation?.stage === "retired";
  return (isUsed ? rotation.seeds[secret] : undefined) ?? seeds[secret];
}

/** The keyring in which these secrets will be replaced, by ones that no host knows yet. `tokens`: the ids of all agents' tokens. */
export function withRotation(
  keyring: Keyring,
  asked: { secrets: readonly DataserviceSecret[]; by: string },
  tokens: string[],
): Keyring {
  const { rotation, next, announcedSeed } = keyring;
  const joined = (others: readonly DataserviceSecret[] = []) => [...new Set([...others, ...asked.secrets])];
  if (rotation && rotation.stage !== "begun") return { ...keyring, next: { ...asked, secrets: joined(next?.secrets) } };
  const secrets = joined(rotation?.secrets);
  const seedFor = (secret: DataserviceSecret) =>
    secret === "connector-ca" ? (announcedSeed ?? keyring.seeds[secret] ?? newSeed()) : newSeed();
  const seeds = Object.fromEntries(secrets.map((secret) => [secret, seedFor(secret)]));
  return { ...keyring, revision: newSeed(), rotation: { stage: "begun", secrets, seeds, tokens, by: asked.by } };
}
