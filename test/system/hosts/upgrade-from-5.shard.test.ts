import { testUpgrade } from "./upgrade-packages.ts";

testUpgrade("0.5.0", "5d3d3888");
