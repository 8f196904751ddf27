import { testPackageUpdates } from "./package-updates.ts";

testPackageUpdates("mariadb");
