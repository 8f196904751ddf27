/** The types of the module that `scripts/build/web.mjs` generates. */
declare module "#status-page" {
  /** The whole page, with its script and style. */
  export const PAGE: string;
  /** Its Content-Security-Policy. */
  export const POLICY: string;
}

/** The types of the module that `scripts/build/api.mjs` generates. */
declare module "#api-pages" {
  export const OPENAPI: string;
  export const DOCS: string;
}
