/** A duration such as `"30s"`, `"1m30s"`, `"24 h"`, or `"30d"`, or a number of milliseconds. */
export type Duration = string | number

/**
 * What identifies an account. An object needs its own `toString`, as an `ObjectId` has. A value such as a plain object,
 * `true`, or `NaN` is an error, because different accounts would share it.
 */
export type Account = string | number | bigint | (object & { toString(): string; then?: never })

/** What identifies an operation. */
export type KeyID = string | number | bigint

/** How an operation is protected. */
export interface OperationOptions {
  /** A named part of the keys. Services that share a cluster and an account each need their own. Default: `""`. */
  scope?: string
  /** How long a reservation is valid without a renewal. It is renewed while the operation runs. Default: `"30s"`. */
  lease?: Duration
  /** How long the response is stored. Default: `"24h"`. */
  retention?: Duration
  /**
   * How long the key fails with `key_expired` after that. With `0` and a retention of at least 24 hours, the same
   * request fails until it is 30 days old. Default: `0`.
   */
  tombstone?: Duration
  /** How long a duplicate waits for the running operation. Default: `0`, but `"10s"` for a browser's form; at most `"60s"`. */
  wait?: Duration
  /**
   * What happens if the process fails during the operation. With `"hold"`, the operation does not run again until
   * someone has checked whether it happened. With `"retry"`, the next duplicate runs it again. Default: `"hold"`.
   */
  onLapse?: 'hold' | 'retry'
}

/**
 * The labels of an operation, by which operators find it. There are at most 8. A name is a letter, and then up to 63
 * letters, digits, dots, underscores, or hyphens. A value is an integer, or one line of 1 to 255 bytes; `7` and `"7"` are
 * equal. If the value of a guard's label is missing or invalid, the operation is refused. Other such labels are left out.
 */
export type Labels = Record<string, unknown>

/** Relates the operations of an account that have the same `name` and the same value of their `label`. */
export interface Guard {
  label: string
  /** Default in a middleware: its `scope`, the method, and the template of the route, such as `"POST /orders/{}/pay"`. */
  name?: string
  /** Declares that no two accounts use a value for different things. The guard then spans them. Default: `false`. */
  acrossAccounts?: boolean
}

export interface GuardOptions<Form> {
  /** Refuses a new key while another one with the same value is running, is unknown, or may have succeeded. */
  oncePer?: Form
  /** Refuses a new key while another one with the same value is running or unknown. With `wait`, it waits for its turn. */
  oneAtATime?: Form
}

/** The number of an order, or up to four parts, such as a shop and a number. Each is like the value of a label. */
export type Order = KeyID | readonly KeyID[]

/**
 * What a service knows about an order. With `"unpaid"`, it knows of no payment. With `"failed"`, no payment stands or is
 * pending, and the order may be paid. With `"pending"`, a payment can still succeed.
 */
export type OrderStatus = 'paid' | 'unpaid' | 'failed' | 'pending'

/**
 * Pays an order once, whatever the keys, routes, and accounts. Requires `timeout`, and a token with the role `gateway`.
 * Not with `onLapse: "retry"`.
 */
export interface Pays<Source = Order> {
  /** One amount that is due. If it is missing or invalid, nothing runs, but a middleware still replays a finished key. */
  order: Source
  /**
   * Is called before each attempt, while no other one can start. It gets the order unchanged. After an error, any other
   * result, or the abort of `signal` within 10 seconds, nothing runs, and the caller is advised to retry.
   */
  lookup: (order: any, context: { signal: AbortSignal; account?: string }) => OrderStatus | Promise<OrderStatus>
  /**
   * Declares that the lookup asks the provider, or that the operation records its intent first. Only then do `"unpaid"`
   * and `"failed"` free an unknown outcome, and does `"failed"` override a stored success. Default: `false`.
   */
  proof?: boolean
  /**
   * Makes the lookup also settle interrupted payments in the background, without a request. All instances of the service use
   * the same name, such as `"shop/orders"`, and no other lookup of orders uses it. For `once`, also call `lookUpOrders`.
   */
  lookupName?: string
  /** The name within which orders are unique. Default: `"payment"`. */
  name?: string
}

/** The labels and guards of a call. It has no route, so its guards need names. */
export interface LabelOptions extends GuardOptions<Guard & { name: string }> {
  labels?: Labels
}

/**
 * The labels and guards of a request. A string is the `label` of a guard. With a guard, a key is always required.
 *
 * Where the template of the route is not certain, a guard without a `name` refuses all requests with 503, and logs why.
 * That applies to `app.use`, plain `http`, wildcards, and routers that are mounted twice.
 */
export interface RouteOptions<Request = any> extends GuardOptions<string | Guard> {
  /**
   * Returns the labels. It can read the `body` as `key` does. `params` are those of the entry in `routes`, or otherwise
   * those of the framework, which does not know them yet in `app.use`.
   */
  labels?: (request: Request, params: Record<string, string>) => Labels | null | undefined | Promise<Labels | null | undefined>
  /** Its `order` has the same arguments as `labels`. A key is always required. */
  pays?: Pays<(request: Request, params: Record<string, string>) => Order | null | undefined | Promise<Order | null | undefined>>
}

export interface DeclineOptions<Result> {
  /**
   * Returns `true` if a result, also one of the lookup, had no effect, such as a declined card. It is still stored and
   * replayed, but guards let another key run. If the function throws, the result counts as a success.
   */
  declined?: (result: Result) => boolean | undefined | Promise<boolean | undefined>
}

/** What a lookup gets. It is the same for a duplicate and in the background. */
export interface LookupQuery {
  /** The key that the operation or the step had in its reservation. */
  key: string
  /** The account as text, if there is one. */
  account?: string
  /** The method and the path of an HTTP request, such as `"POST /charge"`. */
  request?: string
  attempt: number
  /** Aborted when the result would come too late, after at most 10 seconds. */
  signal: AbortSignal
}

/**
 * Says whether an operation has happened. It returns the result, or `null` if the operation has not happened. Throwing
 * `NotExecuted` also means that. Any other error, `undefined`, `false`, `0`, `""`, and `[]` settle nothing.
 *
 * `null` counts only after the operation's `timeout`. A frozen process can wake up even later, so also pass the key to
 * the provider.
 */
export type Lookup<Result> = (query: LookupQuery) => Result | null | Promise<Result | null>

/** The response that the lookup of a middleware returns. It is stored and replayed. */
export interface FoundResponse {
  status: number
  headers?: Record<string, string | string[]>
  /** Text, bytes, or a value that becomes JSON. */
  body?: unknown
}

/** What `onUnknown` gets. */
export interface UnknownEvent {
  key: string
  scope: string
  account?: string
  /** The name of the step that has stopped the operation. */
  step?: string
  attempt: number
  reason: string
}

/** How an interrupted operation is settled or resumed. */
export interface RecoveryOptions<Result> {
  /** Is asked if the outcome is unknown. Requires `timeout`. Not with `onLapse: "retry"` or `steps`. */
  lookup?: Lookup<Result>
  /** Whether the lookup finds only the operations of its `account`. This matters after a restore. Default: `false`. */
  lookupByAccount?: boolean
  /**
   * Whether the operation has effects only in calls of `step`. A retry then runs it again, and finished steps return
   * their stored results. Not with `onLapse` or `lookup`. Default: `false`.
   */
  steps?: boolean
  /** Default: that of the client. */
  onUnknown?: ClientOptions['onUnknown']
}

export interface StepOptions<Result> extends DeclineOptions<Result> {
  /** Is asked when a retry finds that the step's outcome is unknown. Requires a `timeout` here or on the operation. */
  lookup?: Lookup<Result>
  /** With `"retry"`, a step with an unknown outcome runs again. With `"hold"`, it stops the operation. Default: `"hold"`. */
  onLapse?: 'hold' | 'retry'
  /** The longest time that the step can take. Its signal is then aborted. Default: that of the operation, if it is set. */
  timeout?: Duration
  /**
   * Marks the step that pays the order of a named operation with `pays`. In a resume, it throws `payment_canceled` instead
   * of running if the order is paid, a new key has tried to pay it, or `pays.within` has passed. Not with `onLapse: "retry"`.
   */
  pays?: boolean
}

export interface NamedOperationOptions<Input, Result>
  extends Omit<OperationOptions, 'onLapse'>, GuardOptions<Guard & { name: string }>, DeclineOptions<Result> {
  /** The longest time that a step can take. An attempt is given up if no step starts or ends for this long. */
  timeout: Duration
  /** How long a crash goes unnoticed. Default: `"10s"`. */
  lease?: Duration
  /** How long a duplicate waits for the running operation. Default: `"10s"`. */
  wait?: Duration
  /**
   * Whether this process takes resumes in the background. Set it to `false` if the process can be frozen between requests.
   * By default, it takes them, unless it is `next build` or the primary of `node:cluster`, and has not called the operation.
   * On a serverless platform, the option is required.
   */
  resumes?: boolean
  labels?: (input: Input) => Labels | null | undefined | Promise<Labels | null | undefined>
  pays?: Omit<Pays<(input: Input) => Order | Promise<Order>>, 'lookupName'> & {
    /** How long after the call a resume can start the payment. Default: `"1h"`. */
    within?: Duration
  }
  /** Default: that of the client. */
  onUnknown?: ClientOptions['onUnknown']
}

export interface NamedOperation<Input, Result> {
  /**
   * Runs the operation once for each account and key, and returns its result. A missing key or account is an `OncedError`.
   * The input is stored as up to 64 KiB of JSON, so a `Date` becomes a string, and a value such as a `Map` is refused.
   *
   * An error before the first step frees the key, and is thrown unchanged. After any other failure, the call throws
   * `operation_pending` with a `cause`, and the operation is resumed in the background.
   */
  (key: string | null | undefined, input: Input, options: { account: Account | null | undefined }): Promise<Result>
  /**
   * Stops taking resumes, and waits for the running calls and resumes, for up to `timeout` (or a step's longer one) plus
   * 30 seconds. Later calls still work.
   */
  close(): Promise<void>
}

export interface ClientOptions {
  /** The URLs of all nodes. Default: the environment variable `ONCED_NODES`, or `http://127.0.0.1:8480`. */
  nodes?: string | string[]
  /** Default: the environment variable `ONCED_TOKEN`. */
  token?: string
  /**
   * The ID of the only cluster to use, from `onced status`, even after a restore. Default: the environment variable
   * `ONCED_CLUSTER_ID`, or the cluster that most of the nodes belong to.
   */
  clusterId?: string
  /** Default: `console`. */
  log?: { warn(...message: unknown[]): void; error(...message: unknown[]): void }
  /** How long a call is repeated if no node accepts or refuses it. Default: `"30s"`. */
  timeout?: Duration
  /**
   * Is called when this process has reported an unknown outcome, or a duplicate finds one, once for each attempt. onced
   * does not wait for it, and logs its errors.
   */
  onUnknown?: (event: UnknownEvent) => unknown
}

/**
 * `Request` is the request of Express or Fastify, the context of Koa or Hono, or the first argument of a wrapped handler.
 * `account` and `key` get all arguments of a wrapped handler.
 */
export interface MiddlewareOptions<Request = any>
  extends OperationOptions, RecoveryOptions<FoundResponse>, RouteOptions<Request>, Omit<ClientOptions, 'timeout'> {
  /**
   * The labels, guards, and `pays` of single routes, for a middleware that covers many. The names have the method and the whole
   * path, such as `"POST /orders/:order/pay"`. The first match applies, whatever the case and the slashes of the URL.
   * What an entry does not set is as for the middleware. If a path lacks the prefix of its router, its guard needs a name.
   * A guard whose pattern matches no route causes a warning in the log and in `onced status`.
   */
  routes?: Record<string, RouteOptions<Request>>
  /** The client to use, such as a `MemoryClient`. Not with `nodes`, `token`, or `clusterId`. */
  client?: Client
  /**
   * A name that all instances of this service share and that nothing else in the cluster uses, such as `"shop/charge"`.
   * The cluster hands out the keys for background lookups by this name. Required with `lookup`.
   */
  lookupName?: string
  /**
   * Returns the account that a request belongs to, from your authentication. Accounts do not share keys. The token needs
   * the role `gateway`. If the function returns nothing, the request gets a 401. With `"shared"`, a client that knows the
   * key of another one, and sends the same request, gets its response.
   */
  account: 'shared' | ((request: Request, ...rest: any[]) => Account | null | undefined | Promise<Account | null | undefined>)
  /**
   * Returns the ID of a request's operation, such as a form field or the ID of a webhook's event. It replaces the header
   * `Idempotency-Key`. If no body parser has run, the request's `body` is its JSON, the text fields of its form, or a
   * `Buffer` while this function runs. In Hono and with `wrap`, read it as a handler does, as in `await request.json()`.
   * Nothing or `""` means that the request has no key. Any value other than a string
   * or an exact integer is refused. These keys have their own scope, which ends with `key:function`.
   */
  key?: (request: Request, ...rest: any[]) => KeyID | null | undefined | Promise<KeyID | null | undefined>
  /**
   * With `"observe"`, every request passes as it would without the middleware, even if the cluster is down. The first
   * one with each key is recorded, and the cluster counts the duplicates. `"emergency"` is the same, except that a request
   * with `pays` runs only if the lookup of its order says `"unpaid"` or `"failed"`. Default: `"protect"`.
   */
  mode?: 'protect' | 'observe' | 'emergency'
  /** Whether POST and PATCH requests without a key run, without protection. Default: `false`. */
  optional?: boolean
  /**
   * After this time without a response, the outcome is unknown until the handler responds. With `lookup`, `steps`, or
   * `pays`, its signal is aborted. Default: `"10m"`, but `lookup` and `pays` require that you set it.
   */
  timeout?: Duration
  /** The largest request body in bytes. If a body parser runs first, only its limit applies. Default: 1 MiB. */
  maxRequest?: number
  /** The largest response body in bytes that is stored. Larger ones are sent, but not replayed. Default: 1 MiB. */
  maxResponse?: number
  /** Headers to replay that are left out by default: `Set-Cookie`, `WWW-Authenticate`, and `Date`. */
  keepHeaders?: string[]
  /**
   * Stores only the status of a response, without its body and headers. The first client still gets all of it. A retry
   * does not run, and gets `response_not_kept`. The results of steps are still stored.
   */
  omitResponse?: boolean
}

/** A middleware for Express, Nest, Koa, Hono, and plain `http`, and a hook for Fastify. */
export type Middleware = (request: any, response: any, next?: any) => any

/**
 * Returns a middleware that runs the next handler once for each idempotency key, and returns the same response to
 * every retry. The handler can set the response header `Onced-Outcome` to `executed`, `declined`, `not-executed`,
 * or `unknown`. For guards, a 4xx is a decline unless it is `executed`, and `declined` makes any status one.
 * Without the header, an error that the handler throws never frees the key. It is stored if it becomes a result, such as 402 or
 * 404, unless it is from a call that may have had an effect. Otherwise, the outcome is unknown.
 */
export function onced<Request = any>(options: MiddlewareOptions<Request>): Middleware & {
  /**
   * Protects a handler from `Request` to `Response`, as in Next.js. Its further arguments pass through. A thrown redirect
   * is a result, and so can a thrown `Response` or `notFound()` be. After any other error, the outcome is unknown, and the
   * wrapper throws an error with that `cause`.
   */
  wrap<In extends globalThis.Request = globalThis.Request, Rest extends unknown[] = []>(
    handler: (request: In, ...rest: Rest) => Response | Promise<Response>,
  ): (request: In, ...rest: Rest) => Promise<Response>
  /** Stops the background lookups, and closes the client unless it is the option `client`. */
  close(): Promise<void>
}

/** The reservation of a running operation. It is `request.onced`, `ctx.onced` in Koa, and `c.get('onced')` in Hono. */
export interface Reservation {
  key: string
  /** A fencing token: larger for every later reservation. Other services can use it to refuse older attempts. */
  token: number
  /** 1 unless the operation runs again. */
  attempt: number
  /** Aborted if another attempt can start, so that this one should stop. */
  signal: AbortSignal
}

/** The reservation that a handler or the function of `once` gets. */
export interface OperationReservation extends Reservation {
  /**
   * Runs `fn` once for this operation, and returns its result, which is stored like that of `once`. Requires the option
   * `steps`. Pass the `key` that `fn` gets to the provider. It is the same in each attempt.
   *
   * If `fn` throws `NotExecuted`, nothing has happened. After any other error, the operation is stopped unless the step
   * has `onLapse: "retry"`. Later steps then throw, and the caller gets an error instead of the operation's response.
   */
  step<Result>(
    name: string,
    fn: (reservation: Reservation) => Result | Promise<Result>,
    options?: StepOptions<Result>,
  ): Promise<Result>
}

export interface StoredResponse {
  status: number
  headers?: [name: string, value: string][]
  /** The body, if it is text. Otherwise, it is in `body_base64`. */
  body?: string
  body_base64?: string
  /** Whether the body was not kept. */
  body_omitted?: boolean
}

/** The result of `Client.reserve`. */
export type ReserveResult =
  | { replayed: false; outcome: 'reserved'; token: number; owner: string; attempt: number; lease: string;
      lease_expires_at: string; repeated: boolean; key: string; checkpoint?: unknown; would_refuse?: string }
  | { replayed: true; outcome: 'replayed'; response: StoredResponse; completed_at: string; expires_at: string; owner?: string }

/** A record, without the fields that are only for operators. */
export interface KeyRecord {
  key: string
  scope: string
  tenant: string
  state: 'in_progress' | 'completed' | 'unknown' | 'expired'
  fingerprint: string
  attempt: number
  token: number
  owner: string
  route?: string
  request?: string
  created_at: string
  lease_expires_at?: string
  unknown_reason?: string
  completed_at?: string
  expires_at?: string
  response?: StoredResponse
  on_lapse?: 'hold' | 'retry'
  lookup?: { name?: string; account?: string; by_account?: boolean }
  /** The name of a step, and the key and the scope of its operation. */
  step?: { name: string; key: string; scope?: string }
  /** The names of the steps that have started. */
  steps?: string[]
  /** Whether a retry would resume the operation. */
  unfinished?: boolean
  /** Of a named operation that has not ended. `stopped` says why it waits for a person. */
  operation?: { name: string; resume_at?: string; stopped?: string }
  labels?: Record<string, string>
  once_per?: { label: string; name: string; across_accounts?: boolean }
  one_at_a_time?: KeyRecord['once_per']
  pays?: { label: string; name: string; proof?: boolean }
  /** With `"paid"`, the order's lookup has completed the record, and someone else may have paid. With `"failed"`, it is no payment. */
  order_status?: 'paid' | 'failed'
  /** Whether the operation is completed, but had no effect. */
  declined?: boolean
  /** Whether an operator has allowed another operation. */
  allowed?: boolean
  /** Whether a guard refuses other keys because of this record. */
  blocks?: boolean
  /** The code of a guard's refusal that the reserve has ignored. */
  would_refuse?: string
}

/** Selects the record of a key. */
export interface KeyOptions {
  scope?: string
  /** Requires a token with the role `gateway`. */
  account?: Account
}

/**
 * Calls the HTTP API of a cluster. Each call is repeated on one node after the other until its result is known. The
 * results are the JSON of the API.
 */
export class Client {
  constructor(options?: ClientOptions)

  /** The ID of the cluster in use. The first call chooses it. */
  readonly clusterId: string | undefined

  /**
   * Runs `fn` once for each key, and returns its result. Later calls return the stored result. If `fn` throws, the
   * outcome is unknown, and `fn` does not run again, unless it throws `NotExecuted`.
   *
   * If a guard refuses the call, `fn` does not run, and the key stays unused. If `fn` throws the refusal of an inner call,
   * it may have done something before, so the call fails with `outcome_unknown`, whose `cause` is that refusal. With
   * `steps`, the key is released if no step has started.
   *
   * Besides JSON, a result can contain `Date`, `BigInt`, `Buffer`, `Uint8Array`, `Map`, `Set`, `undefined`, `NaN`, and
   * `Infinity`. Other objects become what `JSON.stringify` makes of them. If a result cannot be stored, for example
   * because it has a cycle, the first call returns it, and later calls fail with `response_not_kept`.
   *
   * A standard `Response` is stored with its status, its headers, and up to 512 KiB of body. If the body is larger or was
   * read before, or if the `Response` is inside another value, reading the body fails with `response_not_kept`.
   * Only the first call gets its `Set-Cookie`. A failure such as a 5xx or a 429 is returned but not stored, and the outcome
   * is unknown. With your own header `Onced-Outcome: not-executed`, the key is released instead.
   *
   * A redirect of Next.js, or a `Response` that redirects, is a result even if `fn` throws it. Every call then throws it.
   */
  once<Result>(
    key: string,
    fn: (reservation: OperationReservation) => Result | Promise<Result>,
    options?: OperationOptions & RecoveryOptions<Result> & LabelOptions & DeclineOptions<Result> & {
      /** An empty value is refused with `unauthenticated`. Omit the option if the work belongs to no account. */
      account?: Account
      pays?: Pays
      /** The longest time that `fn` can take. Its signal is then aborted, but the call waits for it. Default: none. */
      timeout?: Duration
      /** What the operation is about. The same key with another value is an error, so omit what changes in a retry. */
      request?: unknown
    },
  ): Promise<Result>

  /**
   * Starts to look keys up in the background, also those from before a restart. Call it at startup, and pass the result
   * as the `lookup` of `once`, with the same `scope` and `declined`. A plain function as `lookup` is asked only for
   * duplicates.
   *
   * All instances of the service use the same `name`, and nothing else in the cluster uses it.
   */
  lookup<Result>(
    name: string,
    fn: Lookup<Result>,
    options?: { scope?: string } & DeclineOptions<Result>,
  ): Lookup<Result> & { close(): Promise<void> }

  /** Settles the interrupted payments of the calls of `once` whose `pays` has the same `lookupName` and `name`. Call it at startup. */
  lookUpOrders(pays: Omit<Pays, 'order'> & { lookupName: string }): { close(): Promise<void> }

  /**
   * Registers an operation that any process with its `name` finishes, even if its caller never retries. Call it at startup.
   * `fn` runs again in each attempt, so it must have effects only in its steps. Its result is stored like that of `once`.
   * If the module that has registered the name runs again, as in a hot reload, new attempts use the new function and options.
   */
  operation<Input, Result>(
    name: string,
    fn: (operation: OperationReservation & { account: string }, input: Input) => Result | Promise<Result>,
    options: NamedOperationOptions<Input, Result>,
  ): NamedOperation<Input, Result>

  /** Reserves a key. If `replayed` is true, the operation is completed, and the result contains its response. */
  reserve(key: string, options?: OperationOptions & KeyOptions & LabelOptions & {
    /** Grants the reservation even if a guard would refuse it. Only for an operation that runs anyway, or has already run. */
    observeGuards?: boolean
    /** What the key is for. The same key with another fingerprint is an error. Default: `""`. */
    fingerprint?: string
  }): Promise<ReserveResult>

  /** Records how an operation ended. */
  complete(
    key: string,
    token: number,
    response:
      | { status: number; headers?: Record<string, string | string[]>; body?: string | Uint8Array }
      | { outcome: 'unknown'; reason?: string },
    options?: KeyOptions,
  ): Promise<KeyRecord>

  /** Makes the key unused again, because nothing happened. */
  release(key: string, token: number, options?: KeyOptions): Promise<unknown>

  /** Starts a new lease. */
  renew(key: string, token: number, options?: KeyOptions & { lease?: Duration }): Promise<{ lease_expires_at: string }>

  /** Returns the record of a key. */
  get(key: string, options?: KeyOptions): Promise<KeyRecord>

  /** Stops its lookups and resumes, waits for its named operations and its calls in the background, and closes the connections. */
  close(): Promise<void>
}

/**
 * A client for unit tests that needs no node. Its records never expire, "not found" and `"unpaid"` count at once, and
 * lookups by key run only for duplicates.
 */
export class MemoryClient extends Client {
  constructor(options?: Pick<ClientOptions, 'log' | 'onUnknown'>)

  /** Makes the next request with this key, or with that `step` of it, find an unknown outcome. */
  stageUnknown(key: string, options?: KeyOptions & { step?: string }): void

  /** Runs each unfinished named operation once, as a cluster would in the background. */
  resume(): Promise<void>
}

/** The refusal of a call. */
export class OncedError extends Error {
  /** For example `request_in_progress`. */
  code: string
  status: number
  /** Correct the call, repeat it with the same key, or stop until someone has checked what happened. */
  retry: 'fix' | 'same_key' | 'stop'
  /** When to repeat the call, in seconds. */
  retryAfter?: number
  detail: string
}

/**
 * Returns the response that the middleware would send for an `OncedError`, and throws any other error. The details of a
 * problem with the cluster go to the console instead of the client.
 */
export function errorResponse(error: unknown): typeof globalThis extends { Response: { prototype: infer Standard } } ? Standard : unknown

/** Thrown by the function of `Client.once` to say that nothing happened, so that it can run again. */
export class NotExecuted extends Error {}

declare module 'http' {
  interface IncomingMessage {
    /** Set while a protected handler runs. */
    onced?: OperationReservation
  }
}

declare global {
  interface Request {
    /** Set while a handler runs that `wrap` protects. */
    onced?: OperationReservation
  }
}

declare module 'hono' {
  interface ContextVariableMap {
    /** Set while a protected handler runs. */
    onced: OperationReservation
  }
}
