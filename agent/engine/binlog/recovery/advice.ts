/** The lines for a shell that a recovery ends with. */
import { join } from "node:path";
import type { Advice } from "#shared/domain/recovery.ts";
import type { RunAs } from "../../../os/account.ts";
import { shellWord } from "../../../os/shell-words.ts";
import { ACCOUNT, type RecoveryServer } from "./server.ts";

/** Fails on a replica, where MariaDB would let root write. */
const ONLY_ON_PRIMARY =
  "SET sql_mode = IF(CONCAT(@@read_only) IN ('0', 'OFF'), @@sql_mode, 'this server is not the primary')";

export function adviceOf({ dialect, files, command, work }: RecoveryServer, runAs: RunAs | null): Advice {
  const { client, dump } = dialect.programs;
  const login = shellWord(`--defaults-file=${files.client}`);
  const pid = shellWord(files.pid);
  const stop = `pid=$(cat ${pid}) && kill "$pid" && while [ -e ${pid} ] && kill -0 "$pid"; do sleep 0.2; done`;
  const copy = shellWord(join(work.place.directory, "table.sql"));
  const asAccount = runAs?.name === undefined ? [] : ["runuser", "-u", runAs.name, "--"];
  const start = [...asAccount, "setsid", "-f", ...command].map(shellWord).join(" ");
  return {
    connect: [`${client} ${login}`],
    copyTable: [
      "DATABASE=shop TABLE=orders INTO='--host=localhost --user=root'",
      // Without DROP TABLE the copy replaces no table that exists.
      `${dump} ${login} ${dialect.dumpOptions} --skip-add-drop-table --result-file=${copy} -- "$DATABASE" "$TABLE"`,
      `${client} $INTO --database="$DATABASE" --binary-mode --max-allowed-packet=1G --init-command="${ONLY_ON_PRIMARY}" <${copy}`,
    ],
    stop: [stop],
    start: [`${start} >>${shellWord(work.place.logFile)} 2>&1`],
    newDataservice: [`${client} ${login} -e "${dialect.newIdentity}; DROP USER ${ACCOUNT}"`, stop],
  };
}
