/** An incremental sparse linear solver, in WebAssembly or on a server. Indices start at 0. */

import type { AgentStatus, Certificate, Frame, JoinResponse, Problem, SessionPage, VerifyResponse } from './wire.js';

export type Numbers = ArrayLike<number>;

/** A square matrix: dense rows, coordinates (whose duplicates are summed), CSR or CSC. */
export type Matrix =
  | ArrayLike<Numbers>
  | { size: number; values: Numbers; rowIndices: Numbers; colIndices: Numbers }
  | { size: number; values: Numbers; rowPointers: Numbers; colIndices: Numbers }
  | { size: number; values: Numbers; colPointers: Numbers; rowIndices: Numbers };

export interface CsrMatrix {
  size: number;
  values: Float64Array;
  rowPointers: Uint32Array;
  colIndices: Uint32Array;
}

/** An index, or the label of an unknown, or the name of an edge or output. */
export type Id = number | string;
export type Ids = Numbers | readonly Id[];

/** Entries of `b`, or entries of `A` by their rows and columns. */
export type Index = Id | Ids | { row: Id; col: Id } | { row: Ids; col: Ids };

export type Method = 'hybrid' | 'direct' | 'cg' | 'bicgstab' | 'gmres' | 'gauss_seidel' | 'jacobi';
export type BoundKind = 'proven' | 'estimated' | 'none';

export interface Abortable {
  /** Makes the call reject with the signal's reason. */
  signal?: AbortSignal;
}

export interface SolveOptions extends Abortable {
  /** The initial guess, of length n. */
  x0?: Numbers;
  /**
   * Default: `hybrid`, which chooses from an analysis of `A`. If the requested method diverges, stagnates or breaks
   * down, another one is used.
   */
  method?: Method;
  preconditioner?: 'none' | 'jacobi' | 'ssor' | 'ilu' | 'amg';
  /** The solve has converged when ‖b − A x‖₂ ≤ tolerance · ‖b‖₂. Default: 1e-8. */
  tolerance?: number;
  /** Default: 10,000. */
  maxIterations?: number;
  /** For how many consecutive iterations an iterative method must meet `tolerance`. Default: 1. */
  consecutiveIterations?: number;
  /** The restart length of `gmres`. Default: 50. */
  restart?: number;
  /** The damping factor of `jacobi` and `gauss_seidel`. Default: 1. */
  damping?: number;
  /** Memory limit for factors and work vectors, in bytes. */
  maxMemoryBytes?: number;
}

export interface LiveOptions extends SolveOptions {
  /** How precisely an update is resolved relative to its own size; 0 for not at all. Default: 1e-4. */
  updateTolerance?: number;
}

/** A group of unknowns that a singular matrix leaves undetermined. */
export interface Undetermined {
  /** What can be added to the unknowns: the same constant to all, any value, or any multiple of a null vector. */
  freedom: 'constant' | 'arbitrary' | 'vector';
  /** The first 100 of `count` unknowns. */
  unknowns: number[];
  count: number;
}

export interface Solution {
  /** A copy, which the caller owns. */
  x: Float64Array;
  /** The label of each entry of `x`, if the system has labels. That of a vacant position is empty. */
  labels?: readonly string[];
  /** The version of the system that `x` solves. It grows with every update. */
  version: number;
  /** Upper bound on the absolute error of each entry of `x`, or `Infinity`. */
  errorBound: number;
  errorBoundKind: BoundKind;
  /** ‖b − A x‖₂. */
  residualNorm: number;
  /** Whether rounding errors keep the residual above the tolerance. */
  roundingLimited: boolean;
  /** Set if `x` has few correct digits. */
  accuracyWarning?: string;
  /** If this is not empty, `x` is one of many solutions. */
  undetermined: Undetermined[];
  /** The number of inputs whose state is not good. `x` rests on their last values. */
  doubtfulInputs: number;
}

export interface SolveResult extends Solution {
  /** The method that was used in the end. */
  method: Method;
  iterations: number;
}

/** A live system at one point in time. */
export interface State {
  /** A copy of all of `x`, or of the followed entries in their order. It is exact if `converged`. */
  x: Float64Array;
  /**
   * The label of each entry of `x`, if the system has labels. It is empty for a vacant position or a removed node. A
   * server sends none before its first complete `x`.
   */
  labels?: readonly string[];
  /** The number of unknowns, including vacant positions. */
  size: number;
  version: number;
  /** Whether `x` solves this version of the system. */
  converged: boolean;
  iteration: number;
  /** ‖b − A x‖₂, or an upper bound on it. */
  residualNorm: number;
  relativeResidual: number;
  errorBound: number;
  errorBoundKind: BoundKind;
  /** The number of inputs whose state is not good. */
  doubtfulInputs: number;
  /** The strategy that applied the latest updates, and the time it took. */
  strategy?: { name: string; elapsedMs: number };
  /** Why this version has no solution. A later update can make the system solvable again. */
  error?: SolveError;
}

export interface FollowOptions extends Abortable {
  /**
   * The entries of `x` to follow; by default, all. An empty list follows only the progress. An index follows a position.
   * A label follows its node, which must exist at the start, and reads NaN while the node is removed.
   */
  indices?: Ids;
}

// ---- Networks ----

/** Either `limit`, which stands for `min: -limit` and `max: limit`, or any of the other two. */
export interface Limits {
  min?: number | null;
  max?: number | null;
  limit?: number | null;
}

/** Carries the flow `weight · (x[from] − x[to] − shift) + offset`, which is an output. An end of `null` is the ground. */
export interface Edge extends Limits {
  /** Default: its position, as a string. In `addEdge` it is `FROM-TO`, with `ground` for `null`. */
  name?: string;
  from: Id | null;
  to: Id | null;
  /** 0 takes the edge out of service, including its offset. */
  weight: number;
  /** In the units of `x`, such as the voltage of a source in series. */
  shift?: number;
  offset?: number;
}

/** The quantity `Σ values[k] · x[indices[k]] + offset`. */
export interface Output extends Limits {
  name: string;
  indices: Ids;
  values: Numbers;
  offset?: number;
}

/**
 * A named number on which the system depends. An entry of `b` or `A` is its own value, plus `coefficient · value` for
 * each input that lists it. The weight of an edge is its own weight, times the value of each input that lists it.
 */
export interface Input {
  name: string;
  /** Without it, an existing input keeps its value. A new one is then 1 if it has `matrix` or `edges`, and otherwise 0. */
  value?: number;
  /** The coefficient for each entry of `b`, by its label or, in a system without labels, its index. */
  b?: Readonly<Record<Id, number>>;
  /** The coefficients for entries of `A`, in a system without edges. */
  matrix?: { rows: Ids; cols: Ids; values: Numbers };
  edges?: readonly EdgeId[];
  /** Whether only 0 and 1 are valid, as for a breaker. */
  binary?: boolean;
  /** The value for which the rest of the system was computed. At any other, a server counts the input as doubtful. */
  expected?: number;
  /** On a server, how many active agents must report the input before it follows them. */
  minReporters?: number;
}

export interface InputValue {
  /** An entry of `b` that agents report is listed too, as `b[LABEL]` or `b[INDEX]`. */
  name: string;
  value: number;
  /** When the value was measured or, without a time, when it arrived. A value from the first definition has none. */
  time?: Date;
  /**
   * `stale` if its agents are silent, `no_quorum` if too few confirm it, and `unexpected` if it differs from its
   * `expected` value. In WebAssembly, it is always `good`.
   */
  state: 'good' | 'stale' | 'no_quorum' | 'unexpected';
  /** The agents that have a value for the input. */
  reporters: { agent: string; value: number; silent: boolean }[];
  /** On a server, the quorum, if the input or its session sets one. */
  minReporters?: number;
}

export interface Inputs {
  version: number;
  inputs: InputValue[];
}

export interface Annotations {
  /** A distinct name for each unknown, which can stand for its index in updates and queries. */
  labels?: readonly string[];
  inputs?: readonly Input[];
  outputs?: readonly Output[];
}

export interface Network extends Annotations {
  edges: readonly Edge[];
  /** What flows into each node from outside. */
  b: Numbers;
  ground?: Ground | readonly Ground[];
}

/** A node whose entry of `x` is fixed, by default at 0. Its entry of `b` is ignored. */
export type Ground = Id | { node: Id; potential: number };

/** The name or index of an edge, or the labels of its ends if no edge is parallel. Indices change when edges are removed. */
export type EdgeId = Id | { from: string; to: string };

/** Each field has one value for all edges, or one for each. */
export interface EdgeChange {
  weight?: number | Numbers;
  shift?: number | Numbers;
  offset?: number | Numbers;
}

export interface OutputValue {
  name: string;
  /** `null` if it depends on an island whose entries of `b` do not balance. */
  value: number | null;
  /** Upper bound on the absolute error of `value`, or `Infinity`. */
  errorBound: number;
  errorBoundKind: BoundKind;
  /** `uncertain` if a limit is within `errorBound` of `value`, and `undetermined` if there is no value. */
  state: 'within' | 'violated' | 'uncertain' | 'undetermined';
  min?: number;
  max?: number;
  /** `value` divided by the limit on its side of 0. */
  loading?: number;
  /** In a what-if result, the value without the case. */
  base?: number;
}

export interface Outputs {
  version: number;
  /** The number of inputs whose state is not good. */
  doubtfulInputs: number;
  outputs: OutputValue[];
  /** Set by `watch` if the server no longer had some changes of state, because the watch was too many alarms behind. */
  missedChanges?: true;
}

/**
 * Updates that are evaluated but not applied. Each list holds the arguments of calls of the method of its name. They
 * take effect in the order of these fields.
 */
export interface Case {
  name?: string;
  removeEdge?: Parameters<Live['removeEdge']>[];
  removeNode?: Parameters<Live['removeNode']>[];
  addNode?: Parameters<Live['addNode']>[];
  addGroundedNode?: Parameters<Live['addGroundedNode']>[];
  addEdge?: Parameters<Live['addEdge']>[];
  setEdge?: Parameters<Live['setEdge']>[];
  setLimits?: Parameters<Live['setLimits']>[];
  add?: Parameters<Live['add']>[];
  set?: Parameters<Live['set']>[];
  removeInputs?: Parameters<Live['removeInputs']>[];
  addInputs?: Parameters<Live['addInputs']>[];
  setInputs?: [values: Readonly<Record<string, number>>][];
}

export interface WhatIfOptions extends Abortable {
  /** The `values` of each result. Default: `limits`, the 20 worst violations that are new or worse, the worst first. */
  report?: 'limits' | { outputs: Ids | 'all' } | { entries: Ids } | { largestMoves: number };
}

/** Unknowns that have no connection to the ground. */
export interface Island {
  /** The first 100 of `count` unknowns. */
  unknowns: Id[];
  count: number;
  /** The sum of their entries of `b`. */
  imbalance: number;
  balanced: boolean;
}

export interface CaseResult {
  index: number;
  /** The name of the case, or of the edge that is out of service. */
  name?: string;
  /** The version of the system from which all cases start. */
  version: number;
  /** The number of outputs that violate a limit without any case. */
  baseViolations: number;
  /** The number of limits that no case can check, because an island exists without any case. */
  baseUndetermined: number;
  /** The number of inputs whose state is not good. */
  doubtfulInputs: number;
  values: OutputValue[];
  /** The number of violations that are new or worse. `null` if the case failed, or the report is not `limits`. */
  violations: number | null;
  /** How the violations compare with those without the case. `null` if `violations` is. */
  violationCounts: { new: number; worse: number; remaining: number; relieved: number } | null;
  /** The first 20 of the `islandCount` islands that the case creates or changes. */
  islands: Island[];
  islandCount: number;
  /** Set if this case is invalid or has no solution. It then has no values or islands, which does not mean it is safe. */
  error?: WeirError;
}

/** The derivatives of an output that are largest in magnitude. */
export interface Sensitivities {
  version: number;
  /** The number of inputs whose state is not good. */
  doubtfulInputs: number;
  output: OutputValue;
  /** With respect to entries of `b`. */
  b: { unknown: Id; derivative: number }[];
  /** With respect to `t`, when an edge's weight and offset are scaled by `1 + t`. */
  edges: { edge: string; derivative: number }[];
  /** With respect to entries of `A`, if the system has no edges. */
  entries: { row: Id; col: Id; derivative: number }[];
  /** With respect to the values of inputs. Those that act on an island are omitted. */
  inputs: { input: string; derivative: number }[];
}

/**
 * A system whose solution is updated incrementally.
 *
 * Calls take effect in the order in which they are made, whether or not their promises are awaited.
 * Each update is atomic, and its arguments are copied. Its promise resolves when it has been
 * accepted, which is before it is solved.
 */
export interface Live {
  /** The number of unknowns when it was last known. */
  readonly size: number;
  /** Adds to entries of `b` or `A`. A single value applies to every entry. */
  add(index: Index, value: number | Numbers): Promise<void>;
  /** Sets the own values of entries of `b` or `A`, to which inputs add. A single value applies to every entry. */
  set(index: Index, value: number | Numbers): Promise<void>;
  /** Changes the weight, the shift or the offset of edges. */
  setEdge(edges: EdgeId | ArrayLike<EdgeId>, change: EdgeChange): Promise<void>;
  /** Replaces both limits of edges or other outputs. A limit that is not given is removed, so `{}` removes both. */
  setLimits(outputs: EdgeId | ArrayLike<EdgeId>, limits: Limits): Promise<void>;
  /**
   * Adds isolated nodes to a system with labels. Their entries of `b` are 0 by default. Other nodes keep their positions,
   * and `x` can grow by more positions than are needed.
   */
  addNode(labels: string | readonly string[], b?: number | Numbers): Promise<void>;
  /**
   * Adds isolated nodes to a network with labels, and fixes their entries of `x` at `potential`, by default 0. A single
   * value applies to every node. An existing node cannot be grounded.
   */
  addGroundedNode(labels: string | readonly string[], potential?: number | Numbers): Promise<void>;
  /** Removes nodes with their edges, or else their rows and columns. No output may use them. Their positions become vacant. */
  removeNode(nodes: Id | Ids): Promise<void>;
  /** Adds edges between existing nodes of a network. */
  addEdge(edges: Edge | readonly Edge[]): Promise<void>;
  /** Removes edges. To switch one off and on, setting its weight is cheaper. */
  removeEdge(edges: EdgeId | ArrayLike<EdgeId>): Promise<void>;
  /**
   * Sets inputs by name. `time` is when the values were measured, as a `Date` or in milliseconds since 1970, and at
   * most five minutes ahead. A number that looks like seconds is rejected. With a `time`, a value is skipped if its
   * input has a newer one, from any client. An input for which agents have values cannot be set or removed.
   */
  setInputs(values: Readonly<Record<string, number>>, options?: { time?: Date | number }): Promise<void>;
  /** Adds inputs, or redefines existing ones. A node or edge that an input uses cannot be removed. */
  addInputs(inputs: Input | readonly Input[]): Promise<void>;
  /** Removes inputs, with their effect on the system. */
  removeInputs(names: string | readonly string[]): Promise<void>;
  /**
   * Replaces the system with one of any size and sparsity pattern.
   * @throws {InvalidSystem} if it had labels, edges, inputs or outputs when it was opened, or this object has added or set inputs.
   */
  replace(A: Matrix, b: Numbers): Promise<void>;
  /**
   * Returns the solution, including all earlier updates of this object. O(n) besides solving. Later
   * calls wait for it, but on a server for at most 250 ms, after which it can include them.
   * @throws {SolveError} if the current system has none.
   */
  read(options?: Abortable): Promise<Solution>;
  /** Returns copies of the own values of `A` and `b`, without the inputs. For a system that is defined by edges, call `readNetwork`. */
  readSystem(options?: Abortable): Promise<{ A: CsrMatrix; b: Float64Array }>;
  /**
   * Returns the current labels, edges, `b`, ground, inputs and outputs, as far as the system has them. Weights and `b`
   * are the own values. Unknowns are indices, except that inputs use labels.
   */
  readNetwork(options?: Abortable): Promise<Partial<Network>>;
  /** Returns the named inputs, or all. With `state`, returns only those that are not `good`. */
  inputs(options?: Abortable & { names?: readonly string[]; state?: 'doubtful' }): Promise<Inputs>;
  /**
   * Returns the named outputs, or all: first the edges. They include all earlier updates of this object. In a network
   * of edges, those that depend on an unbalanced island are `undetermined`.
   * @throws {SolveError} if the current system has no solution for any other reason.
   */
  outputs(options?: Abortable & { names?: readonly string[] }): Promise<Outputs>;
  /**
   * Yields the result of each case in order, without changing the system. `each_edge` is the outage of each edge in
   * service. `await` returns all results as an array instead. The query starts with the iteration or the `await`, and
   * leaving the loop cancels it.
   * @throws {ServerError} if the response ends before its last case.
   */
  whatIf(
    cases: 'each_edge' | readonly Case[],
    options?: WhatIfOptions,
  ): AsyncGenerator<CaseResult, void, undefined> & Promise<CaseResult[]>;
  /** Returns what moves an output most: the `largest` derivatives of each kind, by default 10. */
  sensitivities(output: Id, options?: Abortable & { largest?: number }): Promise<Sensitivities>;
  /**
   * Yields the outputs that are not within their limits, and from then on those whose state has changed. One stays
   * `violated` until it is inside its limits by `deadBand`. With `names`, yields those outputs whenever the system has
   * been solved. Changes that arrive together, or while the consumer is busy, are merged into the newest, so it can miss
   * a brief violation; on a server, `followAlarms` reports each. After a reconnection, the current states can be followed
   * by the changes in between, with their earlier `version`, which end in the current states again.
   */
  watch(
    options?: Abortable & ({ deadBand?: number } | { names: readonly string[] }),
  ): AsyncGenerator<Outputs, void, undefined>;
  /** Yields the current state and then each new one, until `close`. A slow consumer gets the newest. */
  states(options?: FollowOptions): AsyncGenerator<State, void, undefined>;
  /** Frees the system after its earlier updates have been applied, and ends its `states`. */
  close(): Promise<void>;
}

/**
 * Solves `A x = b` in WebAssembly, which is loaded at the first call.
 * @throws {InvalidSystem | InvalidOption | SolveError}
 */
export function solve(A: Matrix, b: Numbers, options?: SolveOptions): Promise<SolveResult>;

/**
 * Creates a live system in WebAssembly. It is solved when it is read or followed. Call `close` to
 * free its memory.
 * @throws {InvalidSystem | InvalidOption}
 */
export function live(A: Matrix, b: Numbers, options?: LiveOptions & Annotations): Promise<Live>;

/**
 * Like {@link live}, for a system that is defined by edges. Its `A` changes only through its nodes and edges.
 * @throws {InvalidSystem | InvalidOption}
 */
export function network(definition: Network, options?: LiveOptions): Promise<Live>;

/** The `data` of a matrix in the HTTP API. The names of its arrays decide the layout. */
export interface MatrixData {
  values: Numbers;
  row_indices?: Numbers;
  col_indices?: Numbers;
  row_pointers?: Numbers;
  col_pointers?: Numbers;
}

/** A live system in WebAssembly that is constructed from the fields of an HTTP request. */
export interface SublinearSolver extends Live {}
export class SublinearSolver {
  /**
   * Options may also have their names in the HTTP API, such as `max_iterations`. An error that
   * only the solver can find is thrown by the first call of a method.
   */
  constructor(
    data: MatrixData,
    rows: number,
    cols: number,
    vector: Numbers,
    options?: LiveOptions | Record<string, unknown>,
  );
}

// ---- Servers ----

export interface ConnectOptions {
  /** An API key or access token. */
  key?: string;
  /** A signed link, which grants read access to one session. */
  link?: string;
  /** How long a request is retried while the server is unreachable or busy. Default: 30,000. */
  retryTimeoutMs?: number;
  /** A connection that is silent for this long is replaced. It must exceed `--heartbeat`. Default: 45,000. */
  idleTimeoutMs?: number;
  /** Replaces the global `fetch`. */
  fetch?: typeof fetch;
}

/**
 * Returns a client for the server, or the load balancer, at `url`. It sends no request yet. Given the nodes of one
 * cluster, it uses the first, and moves on to the next whenever one is unreachable or busy.
 */
export function connect(url: string | URL | readonly (string | URL)[], options?: ConnectOptions): Server;

export interface Server {
  /** Like {@link solve}, on this server. */
  solve(A: Matrix, b: Numbers, options?: SolveOptions): Promise<SolveResult>;
  /**
   * Like {@link live}, on this server. A session with a `name` is persistent, and `close` leaves it
   * running. One without is deleted by `close`. Repeating the call that created a named session
   * opens it, with all its updates.
   */
  live(A: Matrix, b: Numbers, options?: LiveOptions & Annotations & SessionOptions): Promise<RemoteLive>;
  /** Like {@link network}, on this server. `name` is as for `live`. */
  network(definition: Network, options?: LiveOptions & SessionOptions): Promise<RemoteLive>;
  /**
   * Opens an existing session by its name or internal ID. `close` leaves it running.
   * @throws {SessionNotFound}
   */
  open(name: string, options?: Abortable): Promise<RemoteLive>;
  /** Lists the sessions of the caller's tenant, ordered by name, with those that have ended last. */
  sessions(options?: Abortable): Promise<SessionPage['sessions']>;
  /** Deletes a session, if it exists. */
  delete(name: string, options?: Abortable): Promise<void>;
}

export interface SessionOptions {
  /** Makes the session persistent, and lets other clients open it. */
  name?: string;
  /** How the values that agents report for an input or an entry of `b` are combined. The default is `median`. */
  aggregation?: 'weighted_average' | 'sum' | 'median' | 'trimmed_mean' | 'last';
  /** The time of silence after which an agent expires and its values are withdrawn. By default, none expires. */
  agentTimeToLiveMs?: number;
  /** How many active agents must report an input or an entry of `b` before it follows them, unless it has its own. */
  minReporters?: number;
  /** Whether the server's validators certify the solutions; see `certificate`. */
  certified?: boolean;
  /** Initial number of iterations or states between automatic verifications. By default, those take 2% of the work. */
  verificationInterval?: number;
  /** Which versions are checked for alarms. `latest` is faster, but can miss a brief violation. Default: `all`. */
  alarmVersions?: 'all' | 'latest';
  /** How far a violated output must be inside its limits for an alarm to report it as `within`. Default: 0. */
  alarmDeadBand?: number;
  /** How long the new state of an output must last before it becomes an alarm. Default: 0. */
  alarmDelayMs?: number;
}

/** A change in a session that has limits. */
export interface Alarm {
  /** A session numbers its alarms from 1, without gaps. */
  id: number;
  /**
   * `state` if an output has entered another state, and `limit` if an update has changed its limits. `no_solution` if
   * the system has no solution from this version on, and `solved` if it has one again.
   */
  kind: 'state' | 'limit' | 'no_solution' | 'solved';
  /** The version at which the change happened. */
  version: number;
  /**
   * The first version that may have caused the change, if that is not `version`. Only `alarmVersions: 'latest'` and
   * `alarmDelayMs` lead to that.
   */
  earliestVersion?: number;
  /** When the server applied the update that produced this version. */
  time: Date;
  /** The `source_node` of that update, or the agent of a report. Each `RemoteLive` has a random one. */
  source?: string;
  /** For `state` and `limit`, the name of the edge or output. */
  output?: string;
  /** For `state`, the new state. */
  state?: OutputValue['state'];
  /** For `state`, unless the output is undetermined or its limits were removed. */
  value?: number;
  /** Upper bound on the absolute error of `value`, if there is one. */
  errorBound?: number;
  errorBoundKind?: BoundKind;
  min?: number;
  max?: number;
  /** For `state`, the number of inputs whose state was not good, if there were any. */
  doubtfulInputs?: number;
  /** For `limit`, the earlier lower limit, if there was one. */
  previousMin?: number;
  /** For `limit`, the earlier upper limit, if there was one. */
  previousMax?: number;
  /** For `no_solution`, the reason. */
  detail?: string;
}

export interface AlarmOptions extends Abortable {
  /** The `id` of the last alarm that the caller has handled. Default: 0, for all alarms. */
  after?: number;
  /**
   * Receives the number of requested alarms that are gone, because a session retains only its latest ones. It is
   * awaited before the alarms after the gap are delivered. Without it, a gap is an error.
   */
  onMissed?: (count: number) => unknown;
}

/** Returns the 64-byte Ed25519 signature of a message. */
export type Signer = (message: Uint8Array) => Uint8Array | ArrayBuffer | Promise<Uint8Array | ArrayBuffer>;

export interface JoinOptions extends Abortable {
  /** The Ed25519 key that verifies the agent's signed reports: a Web Crypto key, 32 bytes, or hexadecimal text. */
  publicKey?: CryptoKey | Uint8Array | ArrayBuffer | string;
  /** The agent's own time to live. If the server has an agent list, pass it to `report` instead. */
  timeToLiveMs?: number;
}

export interface ReportOptions {
  /** The weight of the values in a `weighted_average`, from 0 to 1. The default is 1. */
  confidence?: number;
  /** The agent's own measurement, which `agents` shows. */
  networkLatencyMs?: number;
  /** The agent's own time to live from now on. */
  timeToLiveMs?: number;
  /** Required if the server has an agent list. */
  sign?: Signer;
}

export interface RemoteFollowOptions extends FollowOptions {
  /** Receives every frame of the stream, after it has been applied. */
  onFrame?: (frame: Frame) => void;
  /** Called with no error when the stream is connected, and with one when it is to be retried. */
  onConnection?: (error?: WeirError) => void;
}

export interface RemoteLive extends Live {
  readonly name: string;
  /** The internal ID, which no later session of the same name has. */
  readonly id: string;
  /**
   * Keeps an exact copy of `x` through reconnects, gaps, drains and failover.
   * @throws {SessionEnded} when the session is deleted or expires.
   */
  states(options?: RemoteFollowOptions): AsyncGenerator<State, void, undefined>;
  /**
   * Returns the alarms in order. They include those of all earlier updates of this object, unless `alarmDelayMs` still
   * postpones them.
   * @throws {ServerError} with the code `alarms-missed` if some are gone, unless `onMissed` is given.
   */
  alarms(options?: AlarmOptions): Promise<Alarm[]>;
  /**
   * Yields each alarm exactly once and in order, through reconnects and failover, until `close`. It buffers at most 1,000,
   * so a slow consumer falls behind on the server.
   * @throws {ServerError} with the code `alarms-missed` if some are gone, unless `onMissed` is given.
   * @throws {SessionEnded} when the session is deleted or expires.
   */
  followAlarms(options?: AlarmOptions): AsyncGenerator<Alarm, void, undefined>;
  /** Makes an agent a member of the session before its first report, which would join too. */
  join(agent: string, options?: JoinOptions): Promise<JoinResponse>;
  /**
   * Reports an agent's values for entries of `b`. The server sets each entry to the aggregate of all
   * agents. A report that is lost in a failover is not replayed, so report periodically.
   */
  report(agent: string, index: Id | Ids, value: number | Numbers, options?: ReportOptions): Promise<void>;
  /** Like `report`, for inputs by name. */
  reportInputs(agent: string, values: Readonly<Record<string, number>>, options?: ReportOptions): Promise<void>;
  /** Removes all values of an agent, which thereby leaves. An entry that no agent reports keeps its value. */
  withdraw(agent: string, options?: Pick<ReportOptions, 'sign'>): Promise<void>;
  /** Lists the active and the departed agents, ordered by name. */
  agents(options?: Abortable): Promise<AgentStatus[]>;
  /** Withdraws an agent's values, and rejects its reports until an administrator calls `join` for it. */
  removeAgent(agent: string, options?: Abortable): Promise<void>;
  /** Waits for the solution, and has the server recompute every row of `b − A x`. */
  verify(options?: Abortable): Promise<VerifyResponse>;
  /**
   * Waits for the solution, and has the validators verify and sign it, together with `nonce`, which is random by
   * default. The result includes `x`, and is the JSON that {@link verifyCertificate} and `weir verify-certificate` check.
   * @throws {ServerError} unless the session is `certified` and a quorum signs.
   */
  certificate(options?: Abortable & { nonce?: string }): Promise<Certificate>;
}

/** What a quorum of validators has signed. */
export interface CertifiedSolution {
  x: Float64Array;
  /** The version of the system that `x` solves. */
  version: number;
  /** Upper bound on ‖b − A x‖₂, including rounding errors. */
  residualNormBound: number;
  /** Upper bound on ‖b − A x‖₂ / ‖b‖₂. */
  relativeResidualBound: number;
  /** The names of the validators that signed. */
  validators: string[];
}

/** What {@link verifyCertificate} requires of a certificate. It needs either `A` and `b`, or `anySystem`. */
export interface CertificateRequirements {
  /** Your own copy of the matrix, with all updates and inputs up to the certified version. It must match bit for bit. */
  A?: Matrix;
  /** Your own copy of the right-hand side, including what inputs add. */
  b?: Numbers;
  /** Waives the comparison of the system. `x` may then solve a system other than yours. */
  anySystem?: boolean;
  /** The largest acceptable relative residual. The default is that of a solve, 1e-8. */
  tolerance?: number;
  /** The nonce of your request, which rules out the replay of an earlier certificate. */
  nonce?: string;
  /** The `id` of the system, not its name. */
  sessionId?: string;
}

/**
 * Checks offline that more than two thirds of the validators have signed that the certificate's `x` solves your system
 * within the tolerance. `list` is the parsed `validators.json`, from a source that you trust. In a browser, it needs HTTPS
 * or localhost.
 * @throws {InvalidCertificate}
 */
export function verifyCertificate(
  certificate: Certificate,
  list: { validators: readonly { name: string; public_key: string }[] },
  expected: CertificateRequirements,
): Promise<CertifiedSolution>;

// ---- Errors ----

export class WeirError extends Error {
  constructor(code: string, message: string, details?: Partial<WeirError>);
  /** The error code of the HTTP API, such as `invalid-system`, which WebAssembly uses too. */
  code: string;
  /** What to do about it. */
  hint?: string;
  /** The server's problem document, if it sent one. */
  problem?: Problem;
  /** Set if the call may succeed later: the time to wait first. */
  retryAfterMs?: number;
}
/** `A`, `b` or an update is invalid. Nothing was changed. */
export class InvalidSystem extends WeirError {}
/** An option is unknown, or has an invalid value. */
export class InvalidOption extends WeirError {}
/** The system has no solution, or the solver found none. */
export class SolveError extends WeirError {
  /** For a singular system, the unknowns at fault. */
  undetermined?: Undetermined[];
}
/** A certificate is malformed, forged, or not the one that was requested. */
export class InvalidCertificate extends WeirError {}
/** The live system has been closed. */
export class Closed extends WeirError {}
/** The server is unreachable, or has rejected the request. */
export class ServerError extends WeirError {}
/** The API key or token is missing or invalid. */
export class AuthenticationError extends ServerError {}
/** The API key or token lacks a permission that the operation requires, or the agent may not report. */
export class PermissionDenied extends ServerError {}
/** The server is overloaded, or a rate limit or quota is exhausted. */
export class ServerBusy extends ServerError {}
/** Acknowledged updates were lost in a restart or failover. */
export class UpdateLost extends ServerError {}
/** The name belongs to a session that was created with a different system or different options. */
export class SessionExists extends WeirError {}
/** The server has no live session with this name or ID. */
export class SessionNotFound extends WeirError {}
/** The session has ended, so it has no current solution and accepts no updates. */
export class SessionEnded extends WeirError {
  /** The `reason` of the stream's `end` frame, if it is known. */
  reason?: string;
}
