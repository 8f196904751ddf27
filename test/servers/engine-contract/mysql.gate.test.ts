/** MySQL keeps the engine's contract. */
import { CLIENT } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { describeContract } from "./contract.ts";
import { connect, delayOf, runAsAgent } from "./mysql-clients.ts";

describeContract("MySQL", {
  database: MYSQL,
  connect,
  createTable: (member) => runAsAgent(member, `CREATE TABLE ${CLIENT}.kept (id INT PRIMARY KEY)`),
  holdReplay: (member) => runAsAgent(member, "STOP REPLICA SQL_THREAD"),
  setDelay: (member, seconds) =>
    runAsAgent(member, "STOP REPLICA", `CHANGE REPLICATION SOURCE TO SOURCE_DELAY = ${seconds}`, "START REPLICA"),
  delayOf,
  writeAsAdministrator: (member, id) =>
    runAsAgent(member, "SET GLOBAL super_read_only = 0", `INSERT INTO ${CLIENT}.kept VALUES (${id})`),
  copiesByItself: true,
  cleanUp: async () => {},
});
