/** Installs a dataservice of any engine by the manual, and starts the application. */
import type { Machine } from "../../../support/harness/hosts/machine.ts";
import { queryAsRoot, installMysql, startMysql } from "../../../support/harness/hosts/mysql.ts";
import type { Company } from "../company.ts";

const PAGES = { postgres: "install/postgresql.md", mariadb: "install/mysql.md" };
const PACKAGES = { postgres: "postgresql pgbackrest", mariadb: "mariadb-server mariadb-backup", mysql: "" };
const JOIN = "rex agent setup --join --apply";

export async function install(company: Company): Promise<void> {
  await installOnly(company);
  await company.startWriting();
}

export async function installOnly(company: Company): Promise<void> {
  const { engine, at } = company;
  await company.follow(PAGES.postgres, "1.");
  if (engine === "mysql") {
    await installMysql(company.hosts);
    const setUp = (host: Machine, more: string) =>
      host.type(`apt-get install ./interrex*.deb ${more} < /dev/null; ${JOIN}`, company.findJoinLine(host.name));
    await Promise.all([setUp(at.app1, "mariadb-client"), ...[at.db1, at.db2, at.db3].map((host) => setUp(host, ""))]);
    await company.settled();
    await queryAsRoot(at.db1, "CREATE DATABASE app; CREATE USER app IDENTIFIED BY 'secret'; GRANT ALL ON app.* TO app");
  } else {
    await company.follow(PAGES[engine], "2.");
    await company.settled();
    await company.follow(PAGES[engine], "3.");
  }
  // The image's dpkg syncs nothing.
  await Promise.all(company.hosts.all.map((host) => host.type("sync -f /")));
}

/** Installs the packages on a bare database host. */
export async function installPackages(company: Company, host: Machine): Promise<void> {
  await company.prepare(host);
  await host.type(`apt-get install ./interrex_*.deb nftables ${PACKAGES[company.engine]}`);
  if (company.engine === "mysql") await startMysql(host);
}
