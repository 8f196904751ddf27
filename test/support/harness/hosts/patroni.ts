/** Debian's packages of Patroni and etcd for the test hosts, which cannot reach a mirror. */
import { mkdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { fetchOnce, runWithProgress } from "../../../../scripts/fetch/cache.mjs";
import { ENVIRONMENT, hostImage } from "./image.ts";
import type { Machine } from "./machine.ts";

const WANTED = { patroni: "patroni python3-etcd", etcd: "etcd-server" };

/** This script runs in its own mount namespace. An overlay keeps the image unchanged. */
const DOWNLOAD = `set -e
mount -t overlay overlay -o "lowerdir=$IMAGE,upperdir=$WORK/upper,workdir=$WORK/work" "$WORK/root"
mount --bind "$OUT" "$WORK/root/mnt"
cp /etc/hosts /etc/resolv.conf "$WORK/root/etc"
rm -f "$WORK"/root/var/lib/apt/lists/*_*
chroot "$WORK/root" apt-get update -qq -o Acquire::Languages=none
${Object.entries(WANTED)
  .map(
    ([name, packages]) =>
      `mkdir -p "$OUT/${name}/partial"; chroot "$WORK/root" apt-get install -y -qq --download-only -o Dir::Cache::Archives=/mnt/${name} ${packages}`,
  )
  .join("\n")}`;

/** The script that installs etcd on mon1. */
export const ETCD = `apt-get install /share/etcd/*.deb
printf 'ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379\\nETCD_ADVERTISE_CLIENT_URLS=http://10.77.0.10:2379\\n' >> /etc/default/etcd
systemctl restart etcd`;

/**
 * Returns the script that installs Patroni on a host. `changes` is Python code that modifies Patroni's `config`, or its
 * section `dcs`.
 */
export const patroniInstallation = (
  { address }: Machine,
  changes: string,
): string => `mkdir -p /etc/postgresql-common/createcluster.d
echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.d/patroni.conf
apt-get install postgresql /share/patroni/*.deb
printf 'etcd3:\\n  hosts: 10.77.0.10:2379\\n' > /etc/patroni/dcs.yml
pg_createconfig_patroni --hostip=${address} --network=10.77.0.0/24 --port=5432 17 main
python3 -c 'import yaml; path = "/etc/patroni/17-main.yml"
config = yaml.safe_load(open(path))
dcs = config["bootstrap"]["dcs"]
${changes}
yaml.safe_dump(config, open(path, "w"))'`;

/**
 * Returns a directory in which `patroni/` and `etcd/` hold the packages, with all their dependencies that the image
 * does not have.
 */
export function patroniPackages(): string {
  const image = hostImage();
  return fetchOnce("patroni-trixie-1", (directory: string) => {
    const work = join(directory, "overlay");
    for (const part of ["upper", "work", "root"]) mkdirSync(join(work, part), { recursive: true });
    runWithProgress("unshare", ["--mount", "sh", "-c", DOWNLOAD], {
      ...ENVIRONMENT,
      IMAGE: image,
      WORK: work,
      OUT: directory,
    });
    rmSync(work, { recursive: true });
  });
}
