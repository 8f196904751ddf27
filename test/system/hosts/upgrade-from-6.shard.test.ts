import { testUpgrade } from "./upgrade-packages.ts";

testUpgrade("0.6.0", "31e6e0c1");
