/** docs/install/pair.md on a stock server that holds data and has a client, with backups in S3 alone. */
import { afterAll, beforeAll, beforeEach, describe, expect, test } from "vitest";
import type { RestoreOutcome } from "#shared/domain/recovery.ts";
import { whyNoHosts } from "../../support/harness/hosts/hosts.ts";
import { installMysql, installMysqlClients } from "../../support/harness/hosts/mysql.ts";
import { startReceiver } from "../../support/harness/hosts/production.ts";
import type { Engine } from "./company.ts";
import { PairWithSmallHost } from "./pair.ts";

const ACCOUNT = "CREATE DATABASE app; CREATE USER app@'%' IDENTIFIED BY 'secret'; GRANT ALL ON app.* TO app@'%'";
const INSTALL: Record<Engine, string> = {
  postgres: `apt-get install postgresql; cd /
    echo 'host all all samenet scram-sha-256' >> /etc/postgresql/17/main/pg_hba.conf; systemctl reload postgresql
    runuser -u postgres -- psql -c "CREATE ROLE app LOGIN PASSWORD 'secret'" -c "CREATE DATABASE app OWNER app"`,
  mariadb: `apt-get install mariadb-server; mariadb -e "${ACCOUNT}"`,
  mysql: `mysql -e "${ACCOUNT}"`,
};

export function testExistingDatabase(engine: Engine): void {
  describe(`a pair made of a ${engine} server that is in use`, { timeout: 1_200_000 }, () => {
    let pair: PairWithSmallHost;
    let stopReceiver: (() => void) | undefined;
    let firstPid = "";
    const readPid = (): Promise<string> => pair.at.db1.type("pgrep -ox 'postgres|mariadbd|mysqld'");

    beforeEach(({ onTestFailed }) =>
      onTestFailed(async () => void process.stdout.write(`${await pair.evidence()}\n${await pair.journals()}`)),
    );

    beforeAll(async () => {
      const why = whyNoHosts();
      if (why !== null) throw new Error(`no test hosts: ${why}`);
      pair = new PairWithSmallHost(engine);
      stopReceiver = startReceiver(pair);
      await pair.powerOn();
      await pair.startS3();
      if (engine === "mysql") await Promise.all([installMysql(pair.hosts), installMysqlClients(pair.hosts)]);
      await pair.at.db1.type(INSTALL[engine]);
      pair.application = "db1";
      await pair.startWriting("127.0.0.1", engine === "postgres" ? "5432" : "3306");
      firstPid = await readPid();
    }, 1_200_000);

    afterAll(async () => {
      stopReceiver?.();
      await pair?.remove();
    });

    test("setup asks for one restart and for nothing else, and interrupts no client", async () => {
      await pair.typePage("1.");
      await pair.typePage("2.", { only: "mon1" });
      // A hardened host's umask must not keep the server's account from the bucket's keys.
      const edit = (line: string): string => line.replace(/^AWS_/, "umask 077; $&");
      const output = await pair.typePage("3.", { edit }).catch((error: Error) => error.message);
      const tasks = output.split("Left to you:\n")[1] ?? "";
      expect(tasks.match(/^ {2}\S.*/gm)).toEqual([expect.stringContaining("needs one restart")]);
      expect(tasks).toMatch(/^ +systemctl restart (postgresql@17-main|mariadb|mysql)(\.service)?$/m);
      expect(output).not.toMatch(/[Nn]othing was changed|SECRET(?! )(?!_)/);
      expect(await readPid()).toBe(firstPid);
    });

    test("setup on the second host says that it waits for the first host's restart", async () => {
      // With MariaDB and MySQL it waits for the first host's agent, until the operator interrupts it.
      const edit = (line: string): string =>
        line.replace("rex agent", `timeout ${engine === "postgres" ? 200 : 45} $&`);
      const output = await pair.typePage("5.", { edit }).catch((error: Error) => error.message);
      expect(output).toMatch(/If (setup on its host has asked|it asks) for a restart/);
      expect(output).not.toMatch(/--allow|Nothing was changed/);
    });

    test("after the first server's restart, the remaining steps make the pair ready for production without asking for a join line again", async () => {
      const output = await pair.typePage("4.");
      const restartedPid = await readPid();
      expect(output + (await pair.typePage("5."))).not.toContain("Left to you");
      await pair.typePage("6.");
      expect(await pair.typePage("7.")).toContain("alpha lacks nothing for production");
      expect([await readPid(), await pair.moves()]).toEqual([restartedPid, []]);
      for (const host of [pair.at.db1, pair.at.db2])
        expect(
          await host.type("find /mnt/backups/alpha /etc/interrex/join-line /run/*join-line 2>/dev/null || true"),
        ).toBe("");
    });

    test("`rex ls` on a database host without a token prints the coordinator's address, and working commands to get a token", async () => {
      const { db1, mon1 } = pair.at;
      const { output } = await db1.run("rex ls");
      expect(output).toContain(`https://${mon1.address}:8787`);
      const token = /rex_operator_\S+/.exec(
        await mon1.type(/`(rex token create.*?)`/.exec(output)?.[1] ?? "false"),
      )?.[0];
      const line = /`(export .*?)`/.exec(output)?.[1]?.replace("=TOKEN", `=${token}`);
      expect(await db1.type(`${line}; rex ls`)).toContain("db2(slave:ONLINE");
    });

    test("setup refuses wrong keys for the backup bucket, and the stored keys stay in use", async () => {
      const keys = "AWS_ACCESS_KEY_ID=KEY AWS_SECRET_ACCESS_KEY=mistyped AWS_ENDPOINT_URL=https://s3.example.com";
      const setup = "rex agent setup --backups s3://backups --apply";
      const { status, output } = await pair.at.db1.run(`${keys} ${setup}`);
      expect({ status, output }).toMatchObject({ status: 1, output: expect.stringMatching(/403|Forbidden|Signature/) });
      expect(output).not.toContain("mistyped");
      expect(await pair.at.db1.type(setup)).toMatch(/[Nn]othing was changed/);
      await pair.rex("backup");
    });

    test("rows from before the installation survive a switch, and a member is restored from the bucket", async () => {
      await pair.stopWriting();
      pair.application = "db2";
      await pair.startWriting();
      await pair.losesNothing("a pair, switch", () => pair.rex("switch to db2"));
      await pair.settled();
      await pair.rex("set durability async");
      await pair.rex("--yes --wait 600 datasource db1 restore");
      expect((await pair.settled()).replica.name).toBe("db1");
    });

    test("a server that is restored from the backup bucket has all rows, from before and after the switch", async () => {
      const { db2 } = pair.at;
      await pair.stopWriting();
      const select = `${engine === "postgres" ? "-d app -At -c" : "-D app -BN -e"} 'SELECT count(*) FROM t'`;
      const live = await db2.type(`cd /; ${engine === "postgres" ? "runuser -u postgres -- psql" : engine} ${select}`);
      const restore =
        "rex --json backup restore --to latest --into /var/tmp/recovered 2>/var/tmp/restore.log || cat /var/tmp/restore.log";
      const { advice } = JSON.parse(await db2.type(restore, "", 600_000)) as RestoreOutcome;
      expect(await db2.type(`cd /; ${advice.connect[0]} ${select}`)).toBe(live);
    });
  });
}
