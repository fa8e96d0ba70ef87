// The types that the modules share. ../onced.d.cts has the public ones.
import type { KeyRecord, LookupQuery, StoredResponse, UnknownEvent } from '../onced.cjs'

export type { KeyRecord, LookupQuery, StoredResponse, UnknownEvent }

export interface Log {
  warn(...message: unknown[]): void
  error(...message: unknown[]): void
}

/** The function with which a user looks an operation up. */
export type Find = (query: LookupQuery) => unknown

/** A response before it is encoded for the API. The names of its headers are in lower case. */
export interface Response {
  status: number
  headers: Record<string, string | string[]>
  body?: string | Uint8Array
  body_omitted?: boolean
}

/** How an operation ended. */
export interface Ending {
  outcome: 'executed' | 'not-executed' | 'unknown'
  reason?: string
  response?: Response
  /** Whether a named operation must wait for a person. */
  stop?: boolean
}

/** A node's request to look an operation up. */
export interface Question {
  scope: string
  key: string
  token: number
  attempt: number
  account?: string
  request?: string
  within: string
  /** Whether it is about the order instead of the key. */
  order?: boolean
  /** Of a named operation that is offered for a resume, or of an order in the background. */
  input?: string
}

/** The field operation of a reserve. */
export interface CallField {
  name: string
  account?: string
  input?: string
  resume?: number
}

/** What a lookup has found out. */
export interface Answer extends Omit<Ending, 'outcome'> {
  outcome: 'executed' | 'not_executed' | 'unknown'
}

/** Selects the record of a key. */
export interface Place {
  scope?: string
  account?: string
}

/** The option oncePer or oneAtATime, with its defaults. In a subject, it has a name. */
export interface Guard {
  label: string
  name?: string
  acrossAccounts: boolean
}

/** The valid labels of an operation, and its guards. */
export interface Subject {
  labels: Record<string, string>
  oncePer?: Guard
  oneAtATime?: Guard
}

/** The option pays, with its defaults. */
export interface Pays {
  order: unknown
  lookup: (order: unknown, context: { signal: AbortSignal; account?: string }) => unknown
  lookupName?: string
  proof: boolean
  name: string
  within?: string
}

/** The field pays of a reserve. */
export interface PaymentField {
  order: string[]
  name: string
  proof: boolean
  within?: string
  lookup?: { name?: string; input: string }
  answer?: { token?: number; status: string }
}

/** What an operation is about. */
export interface Identity {
  request?: string
  subject?: Subject
  payment?: import('./payment.cjs').Payment
  /** Why the order is invalid. The key must not be reserved then. */
  noOrder?: unknown
  key: string
  account?: string
  fingerprint: string
  tag: string
  needsTag?: boolean
  parsedFingerprint?(): unknown
}

/** The options of an operation, with their defaults. Durations are in milliseconds. */
export interface Settings {
  /** Of a named operation. */
  name?: string
  scope: string
  lease: number
  wait: number
  timeout?: number
  /** The timeout, if the user has set one. */
  timeLimit?: number
  onLapse?: 'hold' | 'retry'
  steps?: boolean
  mode?: 'protect' | 'observe' | 'emergency'
  declined?: (result: unknown) => unknown
  lookup?: import('./lookups.cjs').Lookup
  onUnknown?: (event: UnknownEvent) => unknown
  log?: Log
}

/** An OncedError. */
export interface Refusal extends Error {
  code: string
  detail: string
  retry: string
  retryAfter?: number
  record?: KeyRecord
  fromNode?: boolean
}

/** What the modules use of a client. */
export interface Backend {
  log: Log
  /** Is equal for clients that have the same keys. */
  realm: string
  onUnknown?: (event: UnknownEvent) => unknown
  get(key: string, place: Place): Promise<KeyRecord>
  answer(question: Question, answer: Answer | { order_status: string; proof: boolean }, place: Place, background?: AbortSignal): Promise<unknown>
  /** Is missing if the client has no background lookups. */
  questions?(
    body: { name: string; scope: string; limit: number; operations?: true },
    background: AbortSignal,
  ): Promise<{ questions?: Question[]; poll_after: string }>
}
