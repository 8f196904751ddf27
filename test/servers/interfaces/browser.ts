/** A headless Chromium in front of a status page. It reaches this machine alone, and reports what the page may not do. */
import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import { chromium, type Browser, type BrowserContextOptions, type Page } from "playwright-core";

const NAMES = ["chromium", "chromium-browser", "google-chrome"];
const CHROMIUM = (process.env["PATH"] ?? "")
  .split(delimiter)
  .flatMap((directory) => NAMES.map((name) => join(directory, name)))
  .find((path) => existsSync(path));
export const hasBrowser = CHROMIUM !== undefined;

const STEP_MS = 20_000;

export class Visitor {
  readonly page: Page;
  /** Errors of the page's script, and what its Content-Security-Policy has refused. */
  readonly troubles: string[] = [];
  /** Every address that was asked. */
  readonly requests: string[] = [];

  private constructor(page: Page) {
    this.page = page;
    page.setDefaultTimeout(STEP_MS);
    page.on("pageerror", (error) => this.troubles.push(String(error)));
    page.on("console", (message) => {
      // The coordinator's refusals are shown on the page.
      if (message.type() === "error" && !message.text().startsWith("Failed to load resource")) {
        this.troubles.push(message.text());
      }
    });
    page.on("request", (request) => this.requests.push(request.url()));
  }

  static async open(browser: Browser, url: string, options: BrowserContextOptions = {}): Promise<Visitor> {
    const context = await browser.newContext(options);
    const visitor = new Visitor(await context.newPage());
    await visitor.page.goto(url);
    return visitor;
  }

  async signIn(token: string): Promise<void> {
    await this.page.getByLabel("Token").fill(token);
    await this.page.getByRole("button", { name: "Sign in" }).click();
  }

  /** Waits until the first line of the page says this. */
  async untilHeadline(text: string | RegExp): Promise<void> {
    await this.page.locator(".headline").filter({ hasText: text }).waitFor();
  }

  /** Presses a button, and confirms what it asks. */
  async order(button: string, within = this.page.locator("main")): Promise<void> {
    await within.getByRole("button", { name: button, exact: true }).first().click();
    const dialog = this.page.getByRole("dialog");
    await dialog.locator("button.main").click();
    await dialog.getByText("Done.").waitFor({ timeout: 3 * STEP_MS });
    await dialog.getByRole("button", { name: "Close" }).click();
  }
}

export function launchBrowser(): Promise<Browser> {
  return chromium.launch({
    executablePath: CHROMIUM ?? "chromium",
    args: ["--disable-gpu", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"],
  });
}
