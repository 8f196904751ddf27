/** MySQL keeps the engine's contract. */
import { CLIENT } from "../../support/harness/mariadb.ts";
import { launchMysql, MYSQL, mysqlDirectory, mysqlEngineOf } from "../../support/harness/mysql.ts";
import { demoAccount } from "../../support/harness/postgres.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { describeContract } from "./contract.ts";
import { connect, delayOf, runAsAgent } from "./mysql-clients.ts";

const binDirectory = mysqlDirectory();
const account = await demoAccount();

describeContract("MySQL", {
  create: async (directory, count) => {
    const ports = await fixedPorts(count);
    const members = ports.map((port, index) => ({ name: `db${index + 1}`, port }));
    return MYSQL.create({ binDirectory, directory, account, members });
  },
  engineOf: (member) => mysqlEngineOf(member, { binDirectory, account }),
  connect,
  createTable: (member) => runAsAgent(member, `CREATE TABLE ${CLIENT}.kept (id INT PRIMARY KEY)`),
  holdReplay: (member) => runAsAgent(member, "STOP REPLICA SQL_THREAD"),
  setDelay: (member, seconds) =>
    runAsAgent(member, "STOP REPLICA", `CHANGE REPLICATION SOURCE TO SOURCE_DELAY = ${seconds}`, "START REPLICA"),
  delayOf,
  startByHand: (member) => launchMysql(member, { binDirectory, account }),
  writeAsAdministrator: (member, id) =>
    runAsAgent(member, "SET GLOBAL super_read_only = 0", `INSERT INTO ${CLIENT}.kept VALUES (${id})`),
  copiesByItself: true,
  cleanUp: async () => {},
});
