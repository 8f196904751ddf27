/**
 * The two releases of PostgreSQL between which tests upgrade. `.ci/install` pins both, because a newer minor release of the old
 * version can write a dump that an older release of the new version rejects.
 */
import { existsSync } from "node:fs";

export const OLD = { major: 15, binDirectory: "/opt/interrex-postgresql-15/bin" };
export const NEW = { major: 18, binDirectory: "/opt/interrex-postgresql-18/bin" };

export const hasUpgradeVersions = (): boolean => [OLD, NEW].every(({ binDirectory }) => existsSync(binDirectory));
