/**
 * Stand-ins for the official images `debian`, `postgres` and `mariadb`, made from Debian's packages. They follow what those images
 * document: the account, the volume, the variables, `/docker-entrypoint-initdb.d`, and the server's arguments as the command.
 */
import { createHash } from "node:crypto";
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fetchOnce, runWithProgress } from "../../../../scripts/fetch/cache.mjs";
import { ENVIRONMENT, hostImage } from "../hosts/image.ts";

const PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const ENTRYPOINT = 'ENTRYPOINT ["docker-entrypoint.sh"]';
const INSTALL = "apt-get install -y -qq --no-download";
const UNNEEDED =
  "/var/cache/apt/* /var/lib/apt/lists/* /usr/share/doc /usr/share/man /usr/share/locale /usr/share/i18n";

const BASES = {
  debian: { steps: [], changes: [`ENV PATH=${PATH}`, 'CMD ["bash"]'] },
  postgres: {
    steps: [
      "groupadd -o -r -g 999 postgres && useradd -o -r -g postgres -u 999 -d /var/lib/postgresql -s /bin/bash postgres",
      `${INSTALL} postgresql-common`,
      "echo 'create_main_cluster = false' >> /etc/postgresql-common/createcluster.conf",
      `${INSTALL} postgresql-17`,
      `echo "listen_addresses = '*'" >> /usr/share/postgresql/17/postgresql.conf.sample`,
      "localedef -i en_US -f UTF-8 en_US.UTF-8",
      "install -d -o postgres -g postgres -m 3777 /run/postgresql",
      "install -d -o postgres -g postgres -m 1777 /var/lib/postgresql/data",
    ],
    changes: [
      `ENV PATH=${PATH}:/usr/lib/postgresql/17/bin`,
      "ENV LANG=en_US.utf8",
      "ENV PG_MAJOR=17",
      "ENV PGDATA=/var/lib/postgresql/data",
      "VOLUME /var/lib/postgresql/data",
      "STOPSIGNAL SIGINT",
      ENTRYPOINT,
      'CMD ["postgres"]',
    ],
  },
  mariadb: {
    steps: [
      "groupadd -o -r -g 999 mysql && useradd -o -r -g mysql -u 999 -d /var/lib/mysql mysql",
      `${INSTALL} mariadb-server mariadb-backup`,
      "rm -rf /var/lib/mysql",
      "install -d -o mysql -g mysql /var/lib/mysql",
      "install -d -o mysql -g mysql -m 1777 /run/mysqld",
      String.raw`sed -i -E 's/^(bind-address|log|user\s)/#&/' /etc/mysql/mariadb.conf.d/50-server.cnf`,
      String.raw`printf '[mariadb]\nhost-cache-size=0\nskip-name-resolve\n' > /etc/mysql/mariadb.conf.d/05-names.cnf`,
    ],
    changes: [`ENV PATH=${PATH}`, "ENV LANG=C.UTF-8", "VOLUME /var/lib/mysql", ENTRYPOINT, 'CMD ["mariadbd"]'],
  },
};

/**
 * Returns the root file system as a tar file, and the lines for `podman import --change`. The first call takes a
 * minute.
 */
export function baseImage(name: keyof typeof BASES): { archive: string; changes: string[] } {
  const { steps, changes } = BASES[name];
  const entry = name === "debian" ? "" : readFileSync(join(import.meta.dirname, "base-entrypoint.sh"), "utf8");
  const version = createHash("sha256").update(steps.join() + entry);
  const debian = hostImage();
  const directory = fetchOnce(`base-${name}-${version.digest("hex").slice(0, 8)}`, (target: string) => {
    process.stderr.write(`Making the stand-in for the image ${name} in ${target} ...\n`);
    const root = join(target, "root");
    mkdirSync(target, { recursive: true });
    runWithProgress("cp", ["-a", debian, root]);
    writeFileSync(join(root, "usr/sbin/policy-rc.d"), "#!/bin/sh\nexit 101\n", { mode: 0o755 });
    if (entry !== "") {
      writeFileSync(join(root, "usr/local/bin/docker-entrypoint.sh"), entry, { mode: 0o755 });
      mkdirSync(join(root, "docker-entrypoint-initdb.d"));
    }
    // The test hosts' image has given id 999 to a systemd account, but the official images use it for the database's
    // account.
    const freeId = "sed -i '/^[^:]*:x:999:/d' /etc/passwd /etc/group";
    const chroot = ["--mount", "--pid", "--net", "--fork", `--mount-proc=${root}/proc`, "chroot", root];
    runWithProgress(
      "unshare",
      [...chroot, "sh", "-ec", [freeId, ...steps, `rm -rf ${UNNEEDED}`].join("\n")],
      ENVIRONMENT,
    );
    runWithProgress("tar", ["--create", "--numeric-owner", "--file", join(target, "root.tar"), "-C", root, "."]);
    rmSync(root, { recursive: true });
  });
  return { archive: join(directory, "root.tar"), changes };
}
