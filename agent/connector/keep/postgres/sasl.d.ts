/** The SCRAM client of node-postgres, which exports it without types. */
declare module "pg/lib/crypto/sasl.js" {
  namespace sasl {
    interface Session {
      mechanism: string;
      /** What to send next. */
      response: string;
    }
    function startSession(mechanisms: string[]): Session;
    function continueSession(session: Session, password: string, serverData: string): Promise<void>;
    /** Throws if the server's signature is wrong. */
    function finalizeSession(session: Session, serverData: string): void;
  }
  export default sasl;
}
