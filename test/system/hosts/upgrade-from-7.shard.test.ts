import { testUpgrade } from "./upgrade-packages.ts";

testUpgrade("0.7.0", "dd9fd441");
