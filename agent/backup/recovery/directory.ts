/**
 * The directory of a recovery. Until the recovery has succeeded, a marker file says that it is unfinished, and names
 * the process that is working there. The next recovery there removes what a killed process has left. Spec: BACKUP-6
 */
import { realpathSync } from "node:fs";
import { dirname, join } from "node:path";
import { RecoveryFailure, type RecoveryPaths } from "./driver.ts";
import { killAll } from "../../guardian/kill.ts";
import type { RunAs } from "../../os/account.ts";
import { Deadline } from "../../os/deadline.ts";
import { serverProcesses, signal as sendSignal, readProcessStat } from "../../os/processes.ts";
import { makeJob, runScript, type Job } from "../../os/job.ts";

const MARKER = "UNFINISHED";
const MARKER_TEXT = "This recovery has not finished. The next one into this directory deletes everything in it.";
/** A socket's path can have at most 107 bytes, including the file name. */
const MAX_SOCKET_DIRECTORY_BYTES = 80;
const KILL_TIMEOUT_MS = 30_000;
const REMOVE_TIMEOUT_MS = 3_600_000;

/**
 * Empties the directory. It also removes the shared memory segment that a killed PostgreSQL leaves behind, which
 * `postmaster.pid` names.
 */
const EMPTY_SCRIPT = String.raw`cd "$1" || exit
  sed -n 7p data/postmaster.pid 2>/dev/null | while read -r key id; do
    grep -qE "^ *$key +$id " /proc/sysvipc/shm && ipcrm -m "$id"
  done
  case $(readlink socket) in /tmp/interrex-socket.??????) rm -rf "$(readlink socket)" ;; esac
  empty() { find . -mindepth 1 -maxdepth 1 ! -name ${MARKER} ! -name lost+found -exec rm -rf --one-file-system {} +; }
  empty || empty`;

/** The directories in which this process works. */
const inUse = new Set<string>();

export class RecoveryDirectory {
  readonly directory: string;
  readonly #runAs: RunAs | null;
  /** Whether the directory itself is removed, not only its content. */
  #isOurs: boolean;
  #isClaimed = false;

  /** If `isOurs` is true, the directory has no other use, so it is removed even if it existed before. */
  constructor(directory: string, runAs: RunAs | null, isOurs: boolean) {
    this.directory = directory;
    this.#runAs = runAs;
    this.#isOurs = isOurs;
  }

  get #data(): string {
    return join(this.directory, "data");
  }

  /**
   * Creates the directory, and marks it as used by this process. An existing directory must be empty, or hold only the
   * remains of a killed recovery, which are deleted.
   */
  async claim(signal: AbortSignal): Promise<RecoveryPaths> {
    const { directory } = this;
    const job = makeJob(this.#runAs, signal);
    await this.#create(signal);
    const owner = await this.#readOwner(job);
    if (owner !== null && this.#isOwnerActive(owner))
      throw this.#wrongDirectory(
        `is in use by process ${Number.parseInt(owner, 10)}`,
        "wait for its end, or name another",
      );
    if (owner !== null) await this.#empty(job);
    const mark = `set -eC; cd "$1"; chmod 700 .; printf '%s\\n' "$2" "$3" >${MARKER}; mkdir -m 700 data`;
    if (owner !== null) await job.run(["rm", join(directory, MARKER)]);
    else if ((await this.#entries(job)) !== "")
      throw this.#wrongDirectory("is not empty", "name a directory that is empty, or does not exist");
    // Writing the marker file cannot be cancelled. Otherwise the file could exist without this process knowing that it
    // must remove it.
    const uncancellableJob = makeJob(this.#runAs, AbortSignal.timeout(KILL_TIMEOUT_MS));
    await runScript(uncancellableJob, mark, [directory, readProcessIdentity(process.pid) ?? "", MARKER_TEXT]);
    this.#isClaimed = true;
    inUse.add(directory);
    const isShort = Buffer.byteLength(directory) <= MAX_SOCKET_DIRECTORY_BYTES && /^[\w/.+:@-]+$/.test(directory);
    const linkSocketDirectory =
      'set -e; made=$(mktemp -d /tmp/interrex-socket.XXXXXX); ln -s "$made" "$1/socket"; printf %s "$made"';
    const socketDirectory = isShort ? directory : await runScript(uncancellableJob, linkSocketDirectory, [directory]);
    return { directory, dataDirectory: this.#data, socketDirectory, logFile: join(directory, "server.log") };
  }

  async finish(job: Job): Promise<void> {
    await runScript(job, `cd "$1" && rm ${MARKER} && sync .`, [this.directory]);
    inUse.delete(this.directory);
  }

  /** Kills the server, and removes everything that `claim` and the recovery have created. */
  async remove(): Promise<void> {
    const signal = AbortSignal.timeout(REMOVE_TIMEOUT_MS);
    const job = makeJob(this.#runAs, signal);
    if (this.#isClaimed) {
      await this.#empty(job).finally(() => inUse.delete(this.directory));
      await job.run(["rm", "-f", join(this.directory, MARKER)]);
    }
    // Errors are ignored: `rmdir` fails for a mount point, and for a directory that another recovery is using.
    if (this.#isOurs) await makeJob(null, signal).run(["rmdir", this.directory]).catch(String);
  }

  /** Like `remove`, but for the remains of a killed process. */
  async removeAbandoned(): Promise<void> {
    const owner = await this.#readOwner(makeJob(this.#runAs, AbortSignal.timeout(KILL_TIMEOUT_MS)));
    if (owner === null || this.#isOwnerActive(owner)) return;
    this.#isClaimed = true;
    await this.remove();
  }

  async #create(signal: AbortSignal): Promise<void> {
    const { directory } = this;
    const [job, ownJob] = [makeJob(this.#runAs, signal), makeJob(null, signal)];
    const succeeds = (asJob: Job, script: string, ...args: string[]) =>
      runScript(asJob, script, [directory, ...args]).then(
        () => true,
        () => (signal.throwIfAborted(), false),
      );
    const make = 'umask 022; mkdir -p "$2" && mkdir -m 700 "$1"';
    if ((await succeeds(job, make, dirname(directory))) || (await succeeds(ownJob, make, dirname(directory))))
      this.#isOurs = true;
    // For safety, root changes the owner only of an empty directory, and follows no symbolic link.
    const chownScript = `test ! -L "$1" && test -d "$1" && test -z "$(ls -A "$1" | grep -vx lost+found)" && chown -h "$2" "$1"`;
    if (this.#runAs) await succeeds(ownJob, chownScript, `${this.#runAs.uid}:${this.#runAs.gid}`);
    if (await succeeds(job, 'test -d "$1" && test -O "$1"')) return;
    const account = this.#runAs?.name ?? "this account";
    throw this.#wrongDirectory(
      `is no empty directory that ${account} can reach and own`,
      "name another, such as /var/tmp/recovered",
    );
  }

  #entries(job: Job): Promise<string> {
    return job.run(["find", `${this.directory}/`, "-mindepth", "1", "-maxdepth", "1", "!", "-name", "lost+found"]);
  }

  /** Returns the process that the marker names, or null if there is no marker. */
  async #readOwner(job: Job): Promise<string | null> {
    const text = await runScript(job, 'test ! -f "$1" || cat "$1"', [join(this.directory, MARKER)]);
    const [owner = "", rest] = text.split("\n");
    return rest === MARKER_TEXT ? owner : null;
  }

  #isOwnerActive(owner: string): boolean {
    const pid = Number.parseInt(owner, 10);
    return pid === process.pid ? inUse.has(this.directory) : readProcessIdentity(pid) === owner;
  }

  async #empty(job: Job): Promise<void> {
    const deadline = new Deadline(KILL_TIMEOUT_MS);
    // A symbolic link would lead to somebody else's server, which must not be killed.
    if (isPlainDirectory(this.#data)) {
      // Each child of a postmaster leads a process group, in which it runs programs such as the restore command.
      for (const pid of serverProcesses(this.#data)) sendSignal(-pid, "SIGKILL");
      if ((await killAll(this.#data, () => !deadline.isExpired)) === null)
        throw new Error(`the server in ${this.#data} does not end`);
    }
    await runScript(job, EMPTY_SCRIPT, [this.directory]);
  }

  #wrongDirectory(problem: string, remedy: string): RecoveryFailure {
    return new RecoveryFailure("wrong-directory", `${this.directory} ${problem}`, remedy);
  }
}

function isPlainDirectory(path: string): boolean {
  try {
    return realpathSync(path) === join(realpathSync(dirname(path)), "data");
  } catch {
    return false;
  }
}

/**
 * Returns the pid with its start time, which no later process can share. Returns null if the process is not running.
 */
function readProcessIdentity(pid: number): string | null {
  const stat = readProcessStat(pid);
  return stat && stat.state !== "Z" ? `${pid} ${stat.startTicks}` : null;
}
