// Requests to one session, which fail if it has lost an update of this client.

import { SessionEnded, SessionNotFound } from '../errors.js';
import { connectionError, endError, isTransient } from './problems.js';

/** @import * as api from '../index.js' */
/** @import { Http, RequestOptions } from './http.js' */

export class Session {
  /**
   * The version of this client's last acknowledged update. Every request passes it as `at_least`, so no read misses an
   * update and no update overtakes a lost one.
   */
  version = 0;

  /** @param {Http} http */
  constructor(http, status) {
    this.http = http;
    /** @type {string} */
    this.name = status.session_id;
    /** @type {string} */
    this.id = status.internal_id;
    /** @type {number} */
    this.size = status.unknowns;
    this.hasNetwork = Boolean(status.network);
  }

  /**
   * Like `attempt`, with retries.
   * @param {string} method
   * @param {string} resource
   * @param {RequestOptions & { check?: (result: any) => any }} options
   */
  request(method, resource, options) {
    return this.http.retry(() => this.attempt(method, resource, options), options.signal);
  }

  /**
   * Sends one request. `check` can convert its result, or throw.
   * @param {string} method
   * @param {string} resource
   * @param {RequestOptions & { check?: (result: any) => any }} options
   */
  attempt(method, resource, { check, ...options }) {
    const result = this.http.attempt(method, this.#path(resource), this.#pinned(options)).then(check);
    return result.catch(error => this.#explain(error, options.signal));
  }

  /**
   * Requests a verification or a certificate, whose endpoint takes the session in the body.
   * @param {object} request
   * @param {AbortSignal} [signal]
   */
  verify(request, signal) {
    const options = this.#pinned({ body: { session_id: this.id, ...request }, signal });
    const attempt = () => this.http.attempt('POST', 'verify', options).catch(error => this.#explain(error, signal));
    return this.http.retry(attempt, signal);
  }

  /**
   * Opens the stream, or another resource that has a line of JSON per item. It makes one attempt.
   * @param {RequestOptions} options
   */
  frames(options, resource = '/stream') {
    const opened = this.http.frames(this.#path(resource), this.#pinned(options));
    return opened.catch(error => this.#explain(error, options.signal));
  }

  #path(resource) {
    return `sessions/${this.id}${resource}`;
  }

  #pinned(options) {
    return { ...options, query: { at_least: this.version || undefined, ...options.query } };
  }

  /**
   * Throws `error`, or a more precise one if the session is gone. A draining server reports a session as ended.
   * @returns {Promise<never>}
   */
  async #explain(error, signal) {
    const { code, message, hint, problem } = error ?? {};
    if (error instanceof SessionNotFound) throw new SessionEnded(code, message, { hint, problem });
    if (!(error instanceof SessionEnded) || /** @type {api.SessionEnded} */ (error).reason) throw error;
    const status = await this.http.attempt('GET', this.#path(''), { signal }).catch(failure => {
      throw isTransient(failure) ? failure : error;
    });
    throw status.end_reason ? endError(this.name, status.end_reason) : connectionError(message);
  }
}
