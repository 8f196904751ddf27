import { existsSync } from "node:fs";
import { join } from "node:path";
import { NotInstalled } from "../../support/harness/binaries.ts";
import { mysqlDirectory } from "../../support/harness/mysql.ts";

const CLIENTS = "/opt/interrex-mysql-client";

/** The directory of `mysql` and `mysqldump`. Throws NotInstalled. */
export function mysqlClients(): string {
  const found = [mysqlDirectory(), join(CLIENTS, "bin")].find((each) => existsSync(join(each, "mysqldump")));
  if (found !== undefined) return found;
  throw new NotInstalled(
    `mysqldump is not installed: \`sudo micromamba create -y -p ${CLIENTS} -c conda-forge mysql-client=8.4\``,
  );
}
