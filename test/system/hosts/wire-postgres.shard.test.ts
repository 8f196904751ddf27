import { testWire } from "./wire.ts";

testWire("postgres");
