/** Tracks what a demo, test or benchmark has started so far, so that all of it can be removed at any moment. */
import { join } from "node:path";
import { RealCluster, type StartOptions } from "./cluster.ts";
import { type Database, POSTGRES } from "./database.ts";
import { preparePristine, type Pristine } from "./pristine.ts";
import { clearAbandoned, clearDirectory, makeTempdir } from "./tempdir.ts";

const CLEANUP_ATTEMPTS = 3;

export class Stage {
  readonly tempdir: string;
  readonly #database: Database;
  #pristine: Pristine | null = null;
  #cluster: RealCluster | null = null;
  #clusters = 0;
  #end: Promise<string[]> | null = null;

  private constructor(tempdir: string, database: Database) {
    this.#database = database;
    this.tempdir = tempdir;
  }

  /** Removes what killed runs have left, and makes a directory for this one. `note` reports what was removed. */
  static async open(note: (text: string) => void, database = POSTGRES): Promise<Stage> {
    for (const directory of await clearAbandoned()) note(`cleared away ${directory}, left by a run that was killed`);
    return new Stage(makeTempdir(), database);
  }

  /** Starts a fresh cluster. The previous one must have ended. */
  async cluster(options: StartOptions = {}): Promise<RealCluster> {
    const pristine = await this.pristine();
    this.#clusters += 1;
    this.#cluster = await RealCluster.start(join(this.tempdir, `run-${this.#clusters}`), pristine, options);
    return this.#cluster;
  }

  /** Returns the stopped cluster from which this stage's clusters are copied. */
  async pristine(): Promise<Pristine> {
    this.#pristine ??= await preparePristine(this.tempdir, this.#database);
    return this.#pristine;
  }

  /** Removes everything. It is safe to call this twice. Returns a list of what was left behind. */
  end(): Promise<string[]> {
    this.#end ??= this.#tearDown();
    return this.#end;
  }

  async #tearDown(): Promise<string[]> {
    await this.#cluster?.end();
    // A process that was just being started may appear after the first cleanup, so the cleanup is repeated.
    let left: string[] = [];
    for (let attempt = 0; attempt < CLEANUP_ATTEMPTS; attempt += 1) {
      left = await clearDirectory(this.tempdir, { files: [], segments: [] });
      if (left.length === 0) break;
    }
    return left;
  }
}
