/** MariaDB keeps the engine's contract. */
import { demoAccount } from "../../support/harness/postgres.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import {
  CLIENT,
  createMariadbCluster,
  launchMariadb,
  mariadbDirectory,
  mariadbEngineOf,
} from "../../support/harness/mariadb.ts";
import { describeContract } from "./contract.ts";
import { connect, delayOf, runAsAgent } from "./mysql-clients.ts";

const binDirectory = mariadbDirectory();
const account = await demoAccount();

describeContract("MariaDB", {
  create: async (directory, count) => {
    const ports = await fixedPorts(count);
    const members = ports.map((port, index) => ({ name: `db${index + 1}`, port }));
    return createMariadbCluster({ binDirectory, directory, account, members });
  },
  engineOf: (member) => mariadbEngineOf(member, { binDirectory, account }),
  connect,
  createTable: (member) => runAsAgent(member, `CREATE TABLE ${CLIENT}.kept (id INT PRIMARY KEY)`),
  holdReplay: (member) => runAsAgent(member, "STOP SLAVE SQL_THREAD"),
  setDelay: (member, seconds) =>
    runAsAgent(member, "STOP REPLICA", `CHANGE MASTER TO master_delay = ${seconds}`, "START REPLICA"),
  delayOf,
  startByHand: (member) => launchMariadb(member, { binDirectory, account }),
  writeAsAdministrator: (member, id) => runAsAgent(member, `INSERT INTO ${CLIENT}.kept VALUES (${id})`),
  copiesByItself: false,
  cleanUp: async () => {},
});
