/** Types for a module of node-postgres that ships without them. */
declare module "pg/lib/crypto/cert-signatures.js" {
  namespace signatures {
    /** Returns a name such as `SHA-256`. Throws for an unknown signature algorithm. */
    function signatureAlgorithmHashFromCertificate(certificate: Buffer): string;
  }
  export default signatures;
}
