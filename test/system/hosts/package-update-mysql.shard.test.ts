import { testPackageUpdates } from "./package-updates.ts";

testPackageUpdates("mysql");
