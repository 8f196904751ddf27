/** Makes the image of the test hosts unless it is in the cache, and prints its directory. */
import { hostImage } from "./image.ts";

process.stdout.write(`${hostImage()}\n`);
