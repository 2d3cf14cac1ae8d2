// The public API. Its types and documentation are in index.d.ts.

export {
  AuthenticationError,
  Closed,
  InvalidCertificate,
  InvalidOption,
  InvalidSystem,
  PermissionDenied,
  ServerBusy,
  ServerError,
  SessionEnded,
  SessionExists,
  SessionNotFound,
  SolveError,
  UpdateLost,
  WeirError,
} from './errors.js';
export { SublinearSolver, live, network, solve } from './local.js';
export { connect } from './remote.js';
export { verifyCertificate } from './remote/certificates.js';
