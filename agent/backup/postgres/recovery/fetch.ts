/**
 * The `restore_command` of a recovery. It records what the server has asked for, so that the end of a replay can be judged, and
 * withholds WAL that creates a tablespace elsewhere (see `tablespaces.ts`).
 */
import { join } from "node:path";
import { runScript, writePrivately } from "../../../os/job.ts";
import { shellWord } from "../../../os/shell-words.ts";
import type { PrivateServer } from "./server.ts";

/** In the directory of the recovery. It is removed when the replay has ended. */
export const WORKSHOP = "replay";
/** The operator's command writes to this, from the data directory. */
const FETCHED = "pg_wal/RECOVERYFETCH";
/** Any status above 125 ends the server. */
const WITHHELD = 200;
const READ_LINES = 2_000;

export interface Asked {
  /** `own`: from the backup's `pg_wal`. */
  outcome: "archive" | "own" | "missing";
  file: string;
}

export class Fetcher {
  readonly directory: string;
  readonly journal: string;
  readonly #server: PrivateServer;

  constructor(server: PrivateServer) {
    this.#server = server;
    this.directory = join(server.work.place.directory, WORKSHOP);
    this.journal = join(this.directory, "asked");
  }

  /** The server runs it in its data directory. */
  readonly command = `sh ../${WORKSHOP}/restore %f %p`;

  /** `command`: as in `restore_command`. */
  async install(command: string, segmentBytes: number): Promise<void> {
    const { job } = this.#server.work;
    // A command may delete all segments older than `%r`.
    const values: Record<string, string> = { "%p": FETCHED, "%r": "0".repeat(24), "%%": "%", "%f": "\0" };
    const parts = command.replaceAll(/%[pfr%]/g, (placeholder) => values[placeholder] ?? "").split("\0");
    const fetch = `rm -f ${FETCHED}; sh -c ${parts.map(shellWord).join('"$1"')} && test -f ${FETCHED}`;
    // A record may begin in the segment before, which may be another timeline's.
    const restore = String.raw`here=../${WORKSHOP}; file=$1; size=${segmentBytes}; per=$((0x100000000 / size))
      told() { echo "$1 $file" >>$here/asked; }
      fetch() { sh $here/fetch "$file"; status=$?; test $status -le 125 || exit $status; return $status; }
      lsn() { printf '%X/%X' $(($1 >> 32)) $(($1 & 0xFFFFFFFF)); }
      dump() { ${shellWord(this.#server.program("pg_waldump"))} -p $here/scan -r Tablespace "$@" 2>/dev/null || test $? = 1 || echo failed; }
      case $file in *.*) fetch && mv ${FETCHED} "$2" && told archive; exit ;; esac
      timeline=${"${file%????????????????}"}; place=${"${file#????????}"}
      number=$((0x${"${place%????????}"} * per + 0x${"${place#????????}"})); start=$((number * size))
      if read -r last <$here/last && test $number -gt $last; then told missing; exit 1; fi
      if test -f $here/$file; then cp $here/$file ${FETCHED} || exit ${WITHHELD}; from=archive
      elif fetch; then from=archive
      elif test -f pg_wal/$file; then cp pg_wal/$file ${FETCHED} || exit ${WITHHELD}; from=own
      else told missing; exit 1; fi
      before=$(printf %08X%08X $(((number - 1) / per)) $(((number - 1) % per)))
      rm -f $here/scan/*; ln -s ../../data/${FETCHED} $here/scan/$file
      for old in pg_wal/????????$before; do :; done; ln -s ../../data/$old $here/scan/$timeline$before
      { dump -t $((0x$timeline)) -s $(lsn $((start - 16384))) -e $(lsn $((start + 16384))); dump $file; } >$here/found
      if grep -aqE '^failed|desc: CREATE [0-9]+ "/' $here/found; then echo $file $old >$here/withheld; exit ${WITHHELD}; fi
      mv ${FETCHED} "$2" || exit ${WITHHELD}; told $from`;
    await runScript(job, 'mkdir -p "$1/scan" && : >"$1/last" && : >"$1/asked"', [this.directory]);
    await writePrivately(job, join(this.directory, "fetch"), fetch);
    await writePrivately(job, join(this.directory, "restore"), restore);
  }

  /** No later segment is delivered. */
  endAt(number: number): Promise<void> {
    return writePrivately(this.#server.work.job, join(this.directory, "last"), `${number}\n`);
  }

  /** The newest requests, oldest first. */
  async asked(): Promise<Asked[]> {
    const script = `grep history "$1"; grep -v history "$1" | tail -n ${READ_LINES}`;
    const lines = (await runScript(this.#server.work.job, script, [this.journal])).split("\n").filter(Boolean);
    return lines
      .map((line) => line.split(" "))
      .map(([outcome, file = ""]) => ({ outcome: outcome as Asked["outcome"], file }));
  }

  /** The first of these files that the archive has; null if it has none. */
  async firstOf(files: readonly string[]): Promise<string | null> {
    const { job, place } = this.#server.work;
    const script = `cd "$1" || exit; shift
      for file; do if sh ../${WORKSHOP}/fetch $file >&2; then echo $file; break; fi; done; rm -f ${FETCHED}`;
    return (await runScript(job, script, [place.dataDirectory, ...files])).trim() || null;
  }

  /** Copies the withheld segment, and the one before, to where they are delivered from. Null if none was withheld. */
  async takeWithheld(): Promise<{ files: string[]; records: string } | null> {
    const { job, place } = this.#server.work;
    const script = `set -e; cd "$1"; here=../${WORKSHOP}; test -f $here/withheld || exit 0; read -r file old <$here/withheld
      rm $here/withheld; mv ${FETCHED} $here/$file; echo $file
      if test -f "$old"; then cp "$old" $here; basename "$old"; else echo; fi; cat $here/found`;
    const [file = "", before = "", ...records] = (await runScript(job, script, [place.dataDirectory])).split("\n");
    return file === "" ? null : { files: [file, before].filter(Boolean), records: records.join("\n") };
  }

  async remove(): Promise<void> {
    await this.#server.work.job.run(["rm", "-rf", this.directory]);
  }
}
