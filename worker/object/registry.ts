/**
 * The Durable Object that lists the dataservices, because a Worker cannot enumerate its objects. No dataservice depends
 * on it.
 *
 * A name is added before its dataservice is created, and removed after that is deleted, so every dataservice is listed.
 * After a failure in between, a listed dataservice may not exist. Deleting it again removes the name. A creation and a
 * deletion can overlap, so both add the name once more afterwards if the dataservice exists.
 */
import { DurableObject } from "cloudflare:workers";
import { isCheckDataservice } from "#shared/domain/coordinator-check.ts";
import type { Dataservices } from "#shared/protocol/api.ts";
import { migrate, type Migration } from "./migrations.ts";

/** How many deletions are kept. */
const DELETED_KEPT = 100;

const MIGRATIONS: readonly Migration[] = [
  {
    id: 1,
    name: "first tables",
    statements: [
      "CREATE TABLE dataservices (name TEXT PRIMARY KEY, created_wall_ms INTEGER NOT NULL) WITHOUT ROWID",
      // A dataservice's event log is deleted with it, so this is the only record of who deleted it.
      "CREATE TABLE deletions (id INTEGER PRIMARY KEY, name TEXT NOT NULL, wall_ms INTEGER NOT NULL, by TEXT NOT NULL, had_primary TEXT)",
    ],
  },
];

export type Deletion = Dataservices["deleted"][number];

export class Registry extends DurableObject<unknown> {
  readonly #sql: SqlStorage;

  constructor(ctx: DurableObjectState, env: unknown) {
    super(ctx, env);
    this.#sql = ctx.storage.sql;
    ctx.storage.transactionSync(() => migrate(this.#sql, MIGRATIONS, Date.now()));
  }

  /** Call it before the dataservice is created. */
  add(name: string): void {
    this.#sql.exec(
      "INSERT INTO dataservices (name, created_wall_ms) VALUES (?, ?) ON CONFLICT (name) DO NOTHING",
      name,
      Date.now(),
    );
  }

  /** Removes a name from the list. `deletion` is null if there was no such dataservice. */
  remove(name: string, deletion: Deletion | null): void {
    this.ctx.storage.transactionSync(() => {
      this.#sql.exec("DELETE FROM dataservices WHERE name = ?", name);
      // The temporary dataservices of `rex coordinator check` are not recorded, because they would push out the real
      // deletions that a standby relies on.
      if (!deletion || isCheckDataservice(name)) return;
      const { deletedWallMs, by, hadPrimary } = deletion;
      const { id } = this.#sql
        .exec<{ id: number }>(
          "INSERT INTO deletions (name, wall_ms, by, had_primary) VALUES (?, ?, ?, ?) RETURNING id",
          name,
          deletedWallMs,
          by,
          hadPrimary,
        )
        .one();
      this.#sql.exec("DELETE FROM deletions WHERE id <= ?", id - DELETED_KEPT);
    });
  }

  /**
   * The temporary dataservices of `rex coordinator check` are listed separately, so that metrics, backups, standbys and
   * consoles skip them.
   */
  list(onlyChecks = false): Dataservices {
    const dataservices = this.#sql
      .exec<{ name: string; createdWallMs: number }>(
        "SELECT name, created_wall_ms AS createdWallMs FROM dataservices ORDER BY name",
      )
      .toArray()
      .filter(({ name }) => isCheckDataservice(name) === onlyChecks);
    const deleted = this.#sql
      .exec<{ name: string; deletedWallMs: number; by: string; hadPrimary: string | null }>(
        "SELECT name, wall_ms AS deletedWallMs, by, had_primary AS hadPrimary FROM deletions ORDER BY id DESC",
      )
      .toArray();
    return { dataservices, deleted };
  }
}
