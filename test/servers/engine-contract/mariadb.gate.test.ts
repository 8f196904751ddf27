/** MariaDB keeps the engine's contract. */
import { CLIENT, MARIADB } from "../../support/harness/mariadb.ts";
import { describeContract } from "./contract.ts";
import { connect, delayOf, runAsAgent } from "./mysql-clients.ts";

describeContract("MariaDB", {
  database: MARIADB,
  connect,
  createTable: (member) => runAsAgent(member, `CREATE TABLE ${CLIENT}.kept (id INT PRIMARY KEY)`),
  holdReplay: (member) => runAsAgent(member, "STOP SLAVE SQL_THREAD"),
  setDelay: (member, seconds) =>
    runAsAgent(member, "STOP REPLICA", `CHANGE MASTER TO master_delay = ${seconds}`, "START REPLICA"),
  delayOf,
  writeAsAdministrator: (member, id) => runAsAgent(member, `INSERT INTO ${CLIENT}.kept VALUES (${id})`),
  copiesByItself: false,
  cleanUp: async () => {},
});
