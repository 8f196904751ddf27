/**
 * The `restore_command` of a recovery. It records which files the server requested, so that the end of the replay can
 * be verified. It also withholds WAL that would create a tablespace outside the recovery's directory (see
 * `tablespaces.ts`).
 */
import { join } from "node:path";
import { runScript, writePrivately } from "../../../os/job.ts";
import { shellQuote } from "#shared/domain/shell-words.ts";
import type { PostgresRecoveryServer } from "./server.ts";

/** The working directory of the replay, inside the recovery's directory. It is removed when the replay has ended. */
export const REPLAY_DIRECTORY = "replay";
/** The file that the operator's command writes, relative to the data directory. */
const FETCHED_FILE = "pg_wal/RECOVERYFETCH";
/** The exit status for a withheld segment. PostgreSQL shuts down if `restore_command` exits with a status above 125. */
const WITHHELD_STATUS = 200;
const READ_LINES = 2_000;

export interface WalRequest {
  /** `own` means that the file came from the backup's `pg_wal`. */
  outcome: "archive" | "own" | "missing";
  file: string;
}

export class WalFetcher {
  readonly directory: string;
  readonly journal: string;
  readonly #server: PostgresRecoveryServer;

  constructor(server: PostgresRecoveryServer) {
    this.#server = server;
    this.directory = join(server.work.paths.directory, REPLAY_DIRECTORY);
    this.journal = join(this.directory, "asked");
  }

  /** The `restore_command` of the recovered server, which runs it in its data directory. */
  readonly command = `sh ../${REPLAY_DIRECTORY}/restore %f %p`;

  /** Writes the scripts. `command` has the syntax of `restore_command`. */
  async install(command: string, segmentBytes: number): Promise<void> {
    const { job } = this.#server.work;
    // `%r` is replaced with zeros, because a command may delete all segments older than it.
    const values: Record<string, string> = { "%p": FETCHED_FILE, "%r": "0".repeat(24), "%%": "%", "%f": "\0" };
    const parts = command.replaceAll(/%[pfr%]/g, (placeholder) => values[placeholder] ?? "").split("\0");
    const fetch = `rm -f ${FETCHED_FILE}; sh -c ${parts.map(shellQuote).join('"$1"')} && test -f ${FETCHED_FILE}`;
    // The script scans each segment for CREATE TABLESPACE records. Such a record may begin in the previous segment, so
    // the scan also covers the boundary between the two. That previous segment may belong to another timeline.
    const restore = String.raw`here=../${REPLAY_DIRECTORY}; file=$1; size=${segmentBytes}; per=$((0x100000000 / size))
      told() { echo "$1 $file" >>$here/asked; }
      fetch() { sh $here/fetch "$file"; status=$?; test $status -le 125 || exit $status; return $status; }
      lsn() { printf '%X/%X' $(($1 >> 32)) $(($1 & 0xFFFFFFFF)); }
      dump() { ${shellQuote(this.#server.program("pg_waldump"))} -p $here/scan -r Tablespace "$@" 2>/dev/null || test $? = 1 || echo failed; }
      case $file in *.*) fetch && mv ${FETCHED_FILE} "$2" && told archive; exit ;; esac
      timeline=${"${file%????????????????}"}; place=${"${file#????????}"}
      number=$((0x${"${place%????????}"} * per + 0x${"${place#????????}"})); start=$((number * size))
      if read -r last <$here/last && test $number -gt $last; then told missing; exit 1; fi
      if test -f $here/$file; then cp $here/$file ${FETCHED_FILE} || exit ${WITHHELD_STATUS}; from=archive
      elif fetch; then from=archive
      elif test -f pg_wal/$file; then cp pg_wal/$file ${FETCHED_FILE} || exit ${WITHHELD_STATUS}; from=own
      else told missing; exit 1; fi
      before=$(printf %08X%08X $(((number - 1) / per)) $(((number - 1) % per)))
      rm -f $here/scan/*; ln -s ../../data/${FETCHED_FILE} $here/scan/$file
      for old in pg_wal/????????$before; do :; done; ln -s ../../data/$old $here/scan/$timeline$before
      { dump -t $((0x$timeline)) -s $(lsn $((start - 16384))) -e $(lsn $((start + 16384))); dump $file; } >$here/found
      if grep -aqE '^failed|desc: CREATE [0-9]+ "/' $here/found; then echo $file $old >$here/withheld; exit ${WITHHELD_STATUS}; fi
      mv ${FETCHED_FILE} "$2" || exit ${WITHHELD_STATUS}; told $from`;
    await runScript(job, 'mkdir -p "$1/scan" && : >"$1/last" && : >"$1/asked"', [this.directory]);
    await writePrivately(job, join(this.directory, "fetch"), fetch);
    await writePrivately(job, join(this.directory, "restore"), restore);
  }

  /** Makes the command report every segment after this one as missing. */
  endAt(number: number): Promise<void> {
    return writePrivately(this.#server.work.job, join(this.directory, "last"), `${number}\n`);
  }

  /** Returns the server's recent requests, oldest first. */
  async readRequests(): Promise<WalRequest[]> {
    const script = `grep history "$1"; grep -v history "$1" | tail -n ${READ_LINES}`;
    const lines = (await runScript(this.#server.work.job, script, [this.journal])).split("\n").filter(Boolean);
    return lines
      .map((line) => line.split(" "))
      .map(([outcome, file = ""]) => ({ outcome: outcome as WalRequest["outcome"], file }));
  }

  /** Returns the first of these files that the archive has, or null if it has none. */
  async findFirstArchived(files: readonly string[]): Promise<string | null> {
    const { job, paths } = this.#server.work;
    const script = `cd "$1" || exit; shift
      for file; do if sh ../${REPLAY_DIRECTORY}/fetch $file >&2; then echo $file; break; fi; done; rm -f ${FETCHED_FILE}`;
    return (await runScript(job, script, [paths.dataDirectory, ...files])).trim() || null;
  }

  /**
   * Copies the segment that was withheld because it creates a tablespace, and its predecessor, into the replay
   * directory. The server gets them from there next time. Returns null if no segment was withheld.
   */
  async takeWithheld(): Promise<{ files: string[]; records: string } | null> {
    const { job, paths } = this.#server.work;
    const script = `set -e; cd "$1"; here=../${REPLAY_DIRECTORY}; test -f $here/withheld || exit 0; read -r file old <$here/withheld
      rm $here/withheld; mv ${FETCHED_FILE} $here/$file; echo $file
      if test -f "$old"; then cp "$old" $here; basename "$old"; else echo; fi; cat $here/found`;
    const [file = "", before = "", ...records] = (await runScript(job, script, [paths.dataDirectory])).split("\n");
    return file === "" ? null : { files: [file, before].filter(Boolean), records: records.join("\n") };
  }

  async remove(): Promise<void> {
    await this.#server.work.job.run(["rm", "-rf", this.directory]);
  }
}
