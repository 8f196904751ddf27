/** Unlike 10.11, MariaDB 11.8 does not interrupt a receiver that is connecting. Spec: FREEZE-2 */
import { spawnSync } from "node:child_process";
import { expect, onTestFinished, test } from "vitest";
import { withMariadbOfDebian13 } from "../../support/harness/versions.ts";
import { OK, type Pair, sharePair, STEP_MS, untilLevel } from "../binlog/pair.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { until } from "../../support/harness/until.ts";

Object.assign(process.env, withMariadbOfDebian13());

const TABLE = `inet test_silent_host_${process.pid}`;
/** The server's own attempt lasts for `slave_net_timeout`, by default 60 s. */
const SOON_MS = 15_000;

const nft = (input: string) => spawnSync("nft", ["-f", "-"], { input, encoding: "utf8" });
const hasNft = nft("list tables").status === 0;

let pair: Pair;
sharePair("mariadb", (shared) => (pair = shared));

test(
  "a replica that is connecting to a powered-off host can be frozen or repointed at once",
  { skip: !hasNft },
  async () => {
    const { db1, db2 } = pair;
    await db2.sql("SET GLOBAL slave_net_timeout = DEFAULT");
    const [port = 0] = await fixedPorts(1);
    onTestFinished(() => void nft(`delete table ${TABLE}`));
    const silenced = nft(
      `table ${TABLE} { chain input { type filter hook input priority 0; iif lo tcp dport ${port} drop; }; }`,
    );
    expect(silenced).toMatchObject({ status: 0, stderr: "" });
    const connectInVain = async (): Promise<void> => {
      expect(await db2.engine.follow({ host: "127.0.0.1", port }, STEP_MS)).toEqual(OK);
      await until(
        "its attempt",
        async () => (await db2.sql("SHOW SLAVE STATUS"))[0]?.["Slave_IO_State"] === "Connecting to master",
      );
    };

    await connectInVain();
    expect(await db2.engine.freeze(SOON_MS)).toEqual(OK);
    await connectInVain();
    expect(await db2.engine.follow(db1.engine.endpoint, SOON_MS)).toEqual(OK);
    await db1.sql("INSERT INTO app.kept VALUES (1)");
    await untilLevel(db2, db1);
    expect(await db2.sql("SELECT id FROM app.kept")).toEqual([{ id: 1 }]);
  },
);
