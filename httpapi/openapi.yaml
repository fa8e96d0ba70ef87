openapi: 3.1.0
# The schemas use only what code generators handle well; generators_test.go has the rules. Four extensions say the rest:
#
#   x-extensible-enum  the values that a field has today; a later release can add more
#   x-codes            the same for the code of an error response
#   x-variants         the exact forms of an object whose schema has the fields of all of them
#   x-also-accepts     other forms that a node accepts in a request
info:
  title: onced
  version: "1"
  summary: Makes a sensitive HTTP operation happen once, however often the client sends the request.
  description: |
    A client reserves a key before it runs the operation, and stores the response afterward. A repeated
    request gets the stored response. Numbers such as §3.7 are sections of the specification (docs/spec.md) and, from
    §5, of the API's page in the manual (docs/api.md). That page also lists the roles that allow each call. An audited
    call writes a line to the node's audit log.

    Every node of the cluster accepts every call. Durations look like `30s`, `24h`, or `30d`. Times are
    RFC 3339 in UTC with milliseconds. Fencing tokens are integers below 2^53. Unknown fields and query parameters are
    errors.

    The `Onced-Role` header of a response is `leader` or `follower`, and says whether the node leads the cluster. It
    is missing if the node is not ready or does not know the leader.

    Every response has the cluster's ID in `Onced-Cluster`, and the number of members in `Onced-Members`. A node without
    a cluster sends no ID, and 0 members. `/healthz` also names the node in `Onced-Node`. Any request can have the header
    `Onced-Cluster`. A node of another cluster then does nothing, and responds with `503 unavailable`.

    Errors are `application/problem+json` with a `code` and with `retry`, which tells the caller what to do
    next: `same_key` (send the same request again after `Retry-After`), `fix`, or `stop`.
    `GET /problems/{code}` explains each code. After `503 unavailable`, a reserve has not started anything.
    Other calls may have taken effect. Repeat them to find out. Every call with an API token that the cluster stores
    can get this error.

    docs/write-a-client.md has the rules that every client must follow, including a generated one.
  license:
    name: Apache-2.0
    identifier: Apache-2.0
servers:
  - url: http://127.0.0.1:8480
    description: A node on this machine.
security:
  - token: []
tags:
  - name: holder
    description: Calls for running an operation.
  - name: reader
    description: Calls for reading records.
  - name: operator
    description: Calls for operators. Changes to keys are written to the audit log.
  - name: admin
    description: Members and API tokens, for the `admin` role, and backups, for the `backup` role. Each change is written to the audit log.
  - name: node
    description: Calls about the node and its cluster.

paths:
  /v1/keys/{key}/reserve:
    parameters: [{$ref: '#/components/parameters/key'}, {$ref: '#/components/parameters/scope'}, {$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}, {$ref: '#/components/parameters/bodyForm'}]
    post:
      operationId: reserve
      tags: [holder]
      summary: Request the right to run a key's operation.
      description: |
        Run the operation only after the response `201`, whose `outcome` is `reserved`. The call ends if the client disconnects.

        An `owner` that repeats its reserve gets the same token and attempt, a new lease, and `"repeated": true`. This works
        even after the lease has expired, until another owner takes over, the record is settled, or the holder reports an
        unknown outcome. The cluster may have granted a reserve whose response was lost (§3.7).

        The first reserve of a record sets its `on_lapse`, `retention`, and `tombstone`. The latest reserve sets its
        `route`, `request`, `service`, `timeout`, and `probe_after`.
      parameters:
        - {name: Onced-Route, in: header, description: The digest of a gateway's route (§3.11). Requires the `gateway` or `operator` role., schema: {type: string}}
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/Reserve'}
            examples:
              least: {summary: 'The shortest reserve has only a fingerprint:', value: {fingerprint: pay 12.99 to acme}}
              everything:
                value: {fingerprint: '', owner: 7QK4, lease: 30s, retention: 24h, tombstone: 1h, on_lapse: retry, wait: 5s, takeover: 7, route: 'POST /accounts/{account}/charge', request: 'POST https://api.example.com/accounts/7/charge', service: payments, timeout: 30s, probe_after: 30s}
              lookup: {value: {fingerprint: pay 12.99 to acme, timeout: 30s, lookup: {name: shop/charge, account: ann@example.com, by_account: true}}}
              steps: {value: {fingerprint: order 42, steps: true}}
      responses:
        '201':
          description: The key is reserved. Only this caller can run the operation.
          content: {application/json: {schema: {$ref: '#/components/schemas/ReserveResult', x-variants: [{$ref: '#/components/schemas/Reserved'}]}}}
        '200':
          description: The operation has already happened. Use its stored response.
          content: {application/json: {schema: {$ref: '#/components/schemas/ReserveResult', x-variants: [{$ref: '#/components/schemas/Replayed'}]}}}
        '202':
          description: |
            The cluster has a question (§5.18), which happens only with `lookup` or `pays`. Do not run the operation.
          content: {application/json: {schema: {$ref: '#/components/schemas/ReserveResult', x-variants: [{$ref: '#/components/schemas/Asked'}]}}}
        '400': {$ref: '#/components/responses/BadKeyCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/ReserveRefused'}
        '413': {$ref: '#/components/responses/RequestTooLarge'}
        '429': {$ref: '#/components/responses/Limited'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/keys/{key}/complete:
    parameters: [{$ref: '#/components/parameters/key'}, {$ref: '#/components/parameters/scope'}, {$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    post:
      operationId: complete
      tags: [holder]
      summary: Store the operation's response, or report that its outcome is unknown.
      description: |
        The call can be repeated as long as the record or its tombstone exists. It continues if the client disconnects.

        With `pays`, a response with the status 408 or a 5xx counts as an unknown outcome, unless it has the header
        `Onced-Outcome: executed` or `declined`. The call then returns `200` with the state `unknown`. This does not apply
        to gateways and middleware (§3.19).
      parameters:
        - {name: Onced-Lookup, in: header, description: 'A gateway sends `true` if its own lookup has caused the call, so that the record''s `attempts` say so.', schema: {type: string, enum: ['true']}}
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/Complete'}
            examples:
              answer: {summary: 'This body stores a response, and keeps it for 48 hours:', value: {token: 1, response: {status: 201, headers: [[Content-Type, application/json]], body: '{"id":"ch_1"}'}, retention: 48h}}
              binary: {value: {token: 1, response: {status: 200, body_base64: /w==}}}
              elsewhere: {value: {token: 1, response: {status: 200, body_omitted: true, reference: s3://answers/1}}}
              unknown: {summary: 'This body reports that the operation may have happened:', value: {token: 1, outcome: unknown, reason: the payment provider did not respond}}
      responses:
        '200': {$ref: '#/components/responses/Settled'}
        '400': {$ref: '#/components/responses/BadKeyCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/CompleteRefused'}
        '413': {$ref: '#/components/responses/ResponseTooLarge'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/keys/{key}/release:
    parameters: [{$ref: '#/components/parameters/key'}, {$ref: '#/components/parameters/scope'}, {$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    post:
      operationId: release
      tags: [holder]
      summary: Make the key unused again because nothing was sent, or cancel an owner.
      description: |
        The call can be repeated.

        With `on_lapse: retry`, an attempt can take over from an earlier one that may have run. Releasing the later attempt
        then acts like reporting an unknown outcome, so the record keeps its fingerprint and attempt number. This does not
        apply if the later attempt was reserved with `takeover`.
      parameters:
        - {name: Onced-Lookup, in: header, description: 'A gateway sends `true` if its own lookup has caused the call, so that the record''s `attempts` say so.', schema: {type: string, enum: ['true']}}
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/Release'}
            examples:
              token: {value: {token: 1}}
              owner: {value: {owner: 7QK4}}
      responses:
        '200':
          description: The reservation is released, or the owner is canceled.
          content: {application/json: {schema: {$ref: '#/components/schemas/Released'}}}
        '400': {$ref: '#/components/responses/BadKeyCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/HolderRefused'}
        '413': {$ref: '#/components/responses/RequestTooLarge'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/keys/{key}/renew:
    parameters: [{$ref: '#/components/parameters/key'}, {$ref: '#/components/parameters/scope'}, {$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    post:
      operationId: renew
      tags: [holder]
      summary: Start a new lease, and optionally store a checkpoint for the next attempt.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/Renew'}
            examples:
              least: {value: {token: 1}}
              everything: {value: {token: 1, lease: 1m, checkpoint: {step: 2}}}
      responses:
        '200':
          description: The new lease has started.
          content: {application/json: {schema: {$ref: '#/components/schemas/Renewed'}}}
        '400': {$ref: '#/components/responses/BadKeyCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/RenewRefused'}
        '413': {$ref: '#/components/responses/RequestTooLarge'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/keys/{key}/answer:
    parameters: [{$ref: '#/components/parameters/key'}, {$ref: '#/components/parameters/scope'}, {$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    post:
      operationId: answer
      tags: [holder]
      summary: Report what a lookup has found.
      description: |
        The cluster decides whether the answer counts (§3.13). If the question has been answered or replaced, the call fails
        with `stale_token`, which the caller can ignore.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/Answer'}
            examples:
              found: {summary: 'This body reports that the lookup has found the operation:', value: {token: 2, outcome: executed, response: {status: 201, body: '{"id":"ch_1"}'}}}
              missing: {value: {token: 2, outcome: not_executed}}
              unknown: {value: {token: 2, outcome: unknown, reason: the payment provider did not respond}}
      responses:
        '200': {$ref: '#/components/responses/Settled'}
        '400': {$ref: '#/components/responses/BadKeyCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/AnswerRefused'}
        '413': {$ref: '#/components/responses/ResponseTooLarge'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/lookups:
    parameters: [{$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    post:
      operationId: questions
      tags: [holder]
      summary: Get the questions that are due in the background.
      description: |
        With the `gateway` or `operator` role, the call includes the records of other tenants whose `lookup` has an
        `account`.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/QuestionsRequest'}
            examples:
              least: {value: {name: shop/charge}}
      responses:
        '200':
          description: Only this caller has these questions. It should look all of them up at once.
          content:
            application/json:
              schema:
                type: object
                required: [questions, poll_after]
                properties:
                  questions: {type: array, items: {$ref: '#/components/schemas/Question'}, description: The questions.}
                  poll_after: {$ref: '#/components/schemas/Duration', description: When to call again.}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '413': {$ref: '#/components/responses/RequestTooLarge'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/keys/{key}/resolve:
    parameters: [{$ref: '#/components/parameters/key'}, {$ref: '#/components/parameters/scope'}, {$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    post:
      operationId: resolve
      tags: [operator]
      summary: Settle a record whose outcome is unknown.
      description: |
        An operation that has started a step can only be settled as `completed`, and only after its unknown steps are
        settled. The result of a named operation, a step, or `once` needs a 2xx status and a body in JSON. With a `token`, the
        call is safe to repeat (§3.9). It is audited, and the cluster stores the change as a decision.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/Resolve'}
            examples:
              completed: {summary: 'This body records that the operation happened:', value: {outcome: completed, reason: found as ch_1, response: {status: 201, body: '{"id":"ch_1"}'}}}
              released: {value: {outcome: released, reason: never arrived, token: 1, force: true}}
      responses:
        '200': {$ref: '#/components/responses/Settled'}
        '400': {$ref: '#/components/responses/BadKeyCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/ResolveRefused'}
        '413': {$ref: '#/components/responses/ResponseTooLarge'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/keys/{key}/allow:
    parameters: [{$ref: '#/components/parameters/key'}, {$ref: '#/components/parameters/scope'}, {$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    post:
      operationId: allow
      tags: [operator]
      summary: Make the guards ignore a `completed` or `expired` record, so that another key for the same value can run (§3.16).
      description: |
        The record still replays. The call is safe to repeat with the same reason, and fails with `invalid_request` if the record has no guard or
        was declined. It is audited, and the cluster stores the change as a decision.
        A key that is only remembered (§3.21) is forgotten instead, and the result has the state `absent`.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/Allow'}
            examples:
              allow: {value: {reason: the first payment was refunded, token: 1}}
      responses:
        '200': {$ref: '#/components/responses/Settled'}
        '400': {$ref: '#/components/responses/BadKeyCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/AllowRefused'}
        '413': {$ref: '#/components/responses/RequestTooLarge'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/keys/{key}/check:
    parameters: [{$ref: '#/components/parameters/key'}, {$ref: '#/components/parameters/scope'}, {$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    post:
      operationId: check
      tags: [operator]
      summary: Mark an unconfirmed order as checked, which ends its alert and allows no payment (§3.19).
      description: |
        The record then blocks its order for one more retention period. The call is safe to repeat with the same reason, and
        needs feature level 14. It is audited, and the cluster stores the change as a decision.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/Allow'}
            examples:
              check: {value: {reason: the order has shipped, token: 1}}
      responses:
        '200': {$ref: '#/components/responses/Settled'}
        '400': {$ref: '#/components/responses/BadKeyCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/CheckRefused'}
        '413': {$ref: '#/components/responses/RequestTooLarge'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/keys/{key}:
    parameters: [{$ref: '#/components/parameters/key'}, {$ref: '#/components/parameters/scope'}, {$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    get:
      operationId: get
      tags: [reader]
      summary: Get a key's record, including the stored response of a completed one.
      description: The read is linearizable, unless `stale` is `true`.
      parameters:
        - {name: wait, in: query, description: 'How long to wait for a running operation, up to 60 seconds.', schema: {$ref: '#/components/schemas/Duration'}, example: 10s}
        - {name: stale, in: query, description: 'Reads the node''s own table, which can be out of date.', schema: {type: boolean, default: false}, example: true}
      responses:
        '200':
          description: The record.
          content: {application/json: {schema: {$ref: '#/components/schemas/Record'}}}
        '400': {$ref: '#/components/responses/BadKeyCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '503': {$ref: '#/components/responses/Unavailable'}
    delete:
      operationId: forget
      tags: [operator]
      summary: Delete a key's record and what is remembered of the key, so that the next request with it runs.
      description: The call is audited, and the cluster stores the change as a decision.
      parameters:
        - {name: force, in: query, description: Also deletes a record that is `in_progress` or `unknown`., schema: {type: boolean, default: false}, example: true}
        - {name: reason, in: query, description: 'Why, for the audit log.', schema: {type: string, maxLength: 1024}, example: requested by the customer}
      responses:
        '204': {description: Deleted.}
        '400': {$ref: '#/components/responses/BadKeyCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/ForgetRefused'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/keys:
    parameters: [{$ref: '#/components/parameters/service'}, {$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    get:
      operationId: list
      tags: [reader]
      summary: List records without their responses, ordered by tenant, scope, and key.
      description: |
        The node first catches up with the writes from before the call. A record that exists from the first call to the last
        is on exactly one page.
      parameters:
        - {name: all_tenants, in: query, description: Includes all tenants instead of one. Requires the right to choose `Onced-Tenant`., schema: {type: boolean, default: false}, example: true}
        - {name: scope, in: query, description: Only this scope. The default is all scopes., schema: {$ref: '#/components/schemas/Scope'}, example: POST /charge}
        - {name: state, in: query, schema: {type: string, enum: [in_progress, completed, unknown, expired]}, example: unknown, description: Only records in this state.}
        - {name: label_value, in: query, description: Only records that have a label with this value., schema: {type: string, minLength: 1, maxLength: 255}, example: A-1042}
        - {name: label, in: query, description: The name of the label with `label_value`. The default is any label., schema: {$ref: '#/components/schemas/LabelName'}, example: order}
        - {name: account, in: query, description: 'With `all_tenants`, only the tenants that a gateway or a middleware has derived from this account.', schema: {type: string, minLength: 1}, example: ann@example.com}
        - {name: unfinished, in: query, description: Only unfinished operations (§3.14)., schema: {type: boolean, default: false}, example: true}
        - {name: unconfirmed, in: query, description: Only unconfirmed orders (§3.19). Requires the role `operator` or `support`., schema: {type: boolean, default: false}, example: true}
        - {name: released, in: query, description: 'Also lists the unused keys that have attempts (§3.15), as `absent`.', schema: {type: boolean, default: false}, example: true}
        - {name: prefix, in: query, description: Only keys that start with this text., schema: {type: string, maxLength: 255}, example: order-}
        - {name: exact, in: query, description: Treats the `prefix` as the whole key., schema: {type: boolean, default: false}, example: true}
        - {name: digest, in: query, description: 'Only the record with this `key_digest` from a log line. An unused key that has attempts is listed as `absent`. Each call searches a limited number of records, so a page can be empty and have a `next_cursor`.', schema: {type: string, pattern: '^[0-9a-f]{16}$'}, example: 0123456789abcdef}
        - {name: limit, in: query, schema: {type: integer, format: int32, minimum: 1, maximum: 1000, default: 100}, example: 10, description: The most records in a page. Only an empty `next_cursor` marks the last one.}
        - {name: cursor, in: query, description: The `next_cursor` of the previous page. A cursor that onced did not issue fails with `400`., schema: {type: string}}
      responses:
        '200':
          description: A page of records.
          content: {application/json: {schema: {$ref: '#/components/schemas/Page'}}}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/search:
    parameters: [{$ref: '#/components/parameters/service'}, {$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    get:
      operationId: search
      tags: [reader]
      summary: Find the records whose key is a given ID, or was derived from that ID by a gateway.
      description: |
        The records are listed without their responses. An unused key that has attempts is listed as `absent`. A page can be
        empty and have a `next_cursor`.
      parameters:
        - {name: id, in: query, required: true, description: 'A key, one of its parts, or all of its parts with a space between them.', schema: {type: string, minLength: 1, maxLength: 4096}, example: evt_1}
        - {name: all_tenants, in: query, description: Includes all tenants instead of one. Requires the right to choose `Onced-Tenant`., schema: {type: boolean, default: false}, example: true}
        - {name: scope, in: query, description: Only this scope. The default is all scopes., schema: {$ref: '#/components/schemas/Scope'}, example: 'body:/id'}
        - {name: limit, in: query, schema: {type: integer, format: int32, minimum: 1, maximum: 1000, default: 100}, example: 10, description: The size of a page.}
        - {name: cursor, in: query, description: The `next_cursor` of the previous page., schema: {type: string}}
      responses:
        '200':
          description: A page of records.
          content: {application/json: {schema: {$ref: '#/components/schemas/Matches'}}}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/keys/{key}/history:
    parameters: [{$ref: '#/components/parameters/key'}, {$ref: '#/components/parameters/scope'}, {$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    get:
      operationId: history
      tags: [reader]
      summary: Get the attempts and steps of a key, how often its response was replayed, and what operators have decided about it.
      description: The call also succeeds if the key has no record, or is unused again.
      responses:
        '200':
          description: The history of the key.
          content: {application/json: {schema: {$ref: '#/components/schemas/History'}}}
        '400': {$ref: '#/components/responses/BadKeyCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/decisions:
    parameters: [{$ref: '#/components/parameters/service'}, {$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    get:
      operationId: decisions
      tags: [operator]
      summary: List the decisions about all keys, newest first.
      description: Decisions are kept for 400 days, even if the record is deleted earlier. They do not count toward a quota.
      parameters:
        - {name: id, in: query, description: 'Only the decisions about the keys of this ID, as in a search. A page can then be empty and have a `next_cursor`.', schema: {type: string, minLength: 1, maxLength: 4096}, example: evt_1}
        - {name: all_tenants, in: query, description: Includes all tenants instead of one. Requires the right to choose `Onced-Tenant`., schema: {type: boolean, default: false}, example: true}
        - {name: limit, in: query, schema: {type: integer, format: int32, minimum: 1, maximum: 1000, default: 100}, example: 10, description: The size of a page.}
        - {name: cursor, in: query, description: The `next_cursor` of the previous page., schema: {type: string}}
      responses:
        '200':
          description: A page of decisions.
          content: {application/json: {schema: {$ref: '#/components/schemas/Decisions'}}}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/remembered:
    parameters: [{$ref: '#/components/parameters/service'}, {$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    get:
      operationId: remembered
      tags: [reader]
      summary: Find operations that the cluster remembers after their records have ended (§3.21).
      description: The call requires either `id` or `label_value`. It fails with `invalid_request` if more than 1,000 operations match.
      parameters:
        - {name: id, in: query, description: 'The operations with this key, or with a key that was derived from this whole ID, in any scope.', schema: {type: string, minLength: 1, maxLength: 4096}}
        - {name: label_value, in: query, description: The operations whose `once_per` had this value., schema: {type: string, minLength: 1, maxLength: 255}, example: A-1042}
        - {name: label, in: query, description: The name of the label with `label_value`. The default is any label., schema: {$ref: '#/components/schemas/LabelName'}, example: order}
        - {name: guard, in: query, description: The name of that `once_per`. The default is any., schema: {type: string}, example: POST /ship}
        - {name: all_tenants, in: query, description: Includes all tenants instead of one. Requires the right to choose `Onced-Tenant`., schema: {type: boolean, default: false}, example: true}
      responses:
        '200':
          description: The operations.
          content: {application/json: {schema: {$ref: '#/components/schemas/Remembered'}}}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503': {$ref: '#/components/responses/Unavailable'}
    delete:
      operationId: remembered_allow
      tags: [operator]
      summary: Forget the remembered operations that block a value of `once_per`, so that another key can run.
      description: |
        The call fails with `invalid_request` if the parameters match several guards or tenants. It is audited, and the cluster
        stores the change as a decision.
      parameters:
        - {name: label_value, in: query, required: true, description: The value., schema: {type: string, minLength: 1, maxLength: 255}, example: A-1042}
        - {name: label, in: query, description: The name of the label with `label_value`. The default is any label., schema: {$ref: '#/components/schemas/LabelName'}, example: order}
        - {name: guard, in: query, description: The name of the `once_per`. The default is any., schema: {type: string}, example: POST /ship}
        - {name: all_tenants, in: query, description: Includes all tenants instead of one. Requires the right to choose `Onced-Tenant`., schema: {type: boolean, default: false}, example: true}
        - {name: reason, in: query, required: true, description: 'Why, for the audit log.', schema: {type: string, minLength: 1, maxLength: 1024}, example: lost parcel}
      responses:
        '200':
          description: The operations that were forgotten.
          content: {application/json: {schema: {$ref: '#/components/schemas/Remembered'}}}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/redis/markers:
    parameters: [{$ref: '#/components/parameters/service'}, {$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    get:
      operationId: marker_list
      tags: [reader]
      summary: List the operations that applications have marked as in progress at the Redis port.
      description: |
        The calls for keys do not see these markers.
        Each marker is listed as a record with the route `redis`. Its `scope` is `onced:redis:` followed by the number of
        the database. In its `key`, percent signs, quotes, and all bytes other than visible ASCII characters are
        percent-encoded.
      parameters:
        - {name: all_tenants, in: query, description: Includes all tenants instead of one. Requires the right to choose `Onced-Tenant`., schema: {type: boolean, default: false}, example: true}
        - {name: scope, in: query, description: Only this scope. The default is all databases., schema: {$ref: '#/components/schemas/Scope'}, example: 'onced:redis:0'}
        - {name: state, in: query, schema: {type: string, enum: [in_progress, unknown]}, example: unknown, description: Only markers in this state.}
        - {name: prefix, in: query, description: 'Only keys that start with this text, which is percent-encoded like them.', schema: {type: string}, example: 'idem:'}
        - {name: exact, in: query, description: Treats the `prefix` as the whole key., schema: {type: boolean, default: false}, example: true}
        - {name: digest, in: query, description: 'Only the record with this `key_digest` from a log line. Each call searches a limited number of records, so a page can be empty and have a `next_cursor`.', schema: {type: string, pattern: '^[0-9a-f]{16}$'}, example: 0123456789abcdef}
        - {name: limit, in: query, schema: {type: integer, format: int32, minimum: 1, maximum: 1000, default: 100}, example: 10, description: The size of a page.}
        - {name: cursor, in: query, description: The `next_cursor` of the previous page., schema: {type: string}}
      responses:
        '200':
          description: A page of records.
          content: {application/json: {schema: {$ref: '#/components/schemas/Page'}}}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503': {$ref: '#/components/responses/Unavailable'}
    post:
      operationId: marker_resolve
      tags: [operator]
      summary: Settle an operation that an application has marked as in progress at the Redis port.
      description: First make sure that the application is no longer running the operation. The call is audited.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/ResolveMarker'}
            examples:
              completed: {value: {scope: 'onced:redis:0', key: 'idem:order-42', token: 1767355200000, outcome: completed, value: '{"status":201}', reason: found as ch_1}}
              released: {value: {scope: 'onced:redis:0', key: 'idem:order-42', token: 1767355200000, outcome: released, reason: never arrived}}
      responses:
        '204': {description: Settled.}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/MarkerChanged'}
        '413': {$ref: '#/components/responses/RequestTooLarge'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/erase:
    parameters: [{$ref: '#/components/parameters/service'}, {$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    post:
      operationId: erase
      tags: [operator]
      summary: Erase the content of a key, a label, or a tenant, and keep the fact that the operations ran.
      description: |
        Each call handles one page. Repeat it with the `next_cursor` of the response as `cursor` until that is empty, and
        then call `GET /v1/purge`. The call is safe to repeat, and is audited.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/Erase'}
            examples:
              key: {value: {key: order-42, reason: request 17 of the privacy team}}
      responses:
        '200':
          description: One page. The counts include what had been erased before, and do not include steps.
          content:
            application/json:
              schema:
                type: object
                required: [records, open, values, already_erased, tenants, external, next_cursor]
                properties:
                  records: {type: integer, format: int64, description: The number of records.}
                  open: {type: integer, format: int64, description: How many of the records are running or unknown.}
                  values: {type: integer, format: int64, description: The number of values of the Redis port.}
                  already_erased: {type: integer, format: int64, description: How many records and values had been erased before.}
                  tenants: {type: array, items: {type: string}, description: The tenants of these records and values.}
                  uncertain_tenants: {type: array, items: {type: string}, description: 'The tenants that resemble `account`, but were left alone because they can belong to another one.'}
                  external:
                    description: The bodies outside of the cluster that stay readable. Delete them where they are stored.
                    type: array
                    items:
                      type: object
                      properties:
                        blob: {type: string, description: The name of an unencrypted large response of a gateway.}
                        reference: {type: string, description: 'A reference that a client has stored. Unless the call is a dry run, it erases the reference, so no later call returns it.'}
                  next_cursor: {type: string, description: 'The `cursor` for the next page, or `""` on the last page.'}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '413': {$ref: '#/components/responses/RequestTooLarge'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/purge:
    parameters: [{$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    get:
      operationId: purge
      tags: [operator]
      summary: List the nodes whose files may still have erased content.
      description: After an erasure, repeat the call until the list is empty, or each node in it is `down` or `stuck`.
      parameters:
        - {name: wait, in: query, description: 'How long to wait for the nodes that are still working, from 1 to 60 seconds.', schema: {$ref: '#/components/schemas/Duration'}, example: 10s}
      responses:
        '200':
          description: The list is empty once the content has left all nodes.
          content:
            application/json:
              schema:
                type: object
                required: [pending]
                properties:
                  pending:
                    description: The nodes whose files may still have the content.
                    type: array
                    items:
                      type: object
                      required: [node, reason]
                      properties:
                        node: {type: string, description: The ID of the node.}
                        down: {type: boolean, description: The node does not respond.}
                        stuck: {type: boolean, description: The node cannot finish until an operator does what the reason says.}
                        reason: {type: string, description: Why the node has not finished.}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/import:
    parameters: [{$ref: '#/components/parameters/service'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    post:
      operationId: import
      tags: [operator]
      summary: Store up to 1,000 records or values from another system or from an export.
      description: |
        The call is safe to repeat, and never changes an outcome that the cluster has recorded since its last gap. Its body
        can have 1,000,000 JSON values. A node handles one import at a time. An item that is invalid or too large fails the
        whole call. Otherwise, each item has one of these outcomes:

        - `added`: The key was unused, or had only the tombstone of an earlier import.
        - `updated`: The item replaced an `unknown` record or a value from an earlier import. The item is kept at least for
          the `retention` or the TTL of what it replaced. An item of an export also replaces an earlier state from before a
          gap (§3.12).
        - `present`: The cluster already has the item. If the cluster stored the response itself, an item without a
          `fingerprint` matches even if it lacks the response's headers. If the cluster's record comes from an import, it
          gets the later expiration, the longer tombstone, and the item's `request` if it had none.
        - `conflict`: The cluster has another request or result for the key, and keeps that. An `unknown` item conflicts
          with any result.
        - `expired` or `quota_exceeded`: The item is not stored. An expired one can still be remembered (§3.21).

        An imported record has the policy `hold`, refuses a `takeover` with `outcome_unknown`, and is not looked up in the
        background. This does not apply to an operation with steps or a name.

        The call is audited with its number of items.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/ImportRequest'}
            examples:
              completed: {summary: 'This body imports one completed record:', value: {items: [{tenant: acme, key: order-42, response: {status: 201, body: charged}}]}}
              unknown: {value: {items: [{tenant: acme, key: order-43, state: unknown}]}}
              value: {value: {items: [{tenant: acme, scope: '0', key: 'idem:order-44', value: charged, retention: 24h}]}}
      responses:
        '200':
          description: The items have been processed.
          content:
            application/json:
              schema:
                type: object
                required: [outcomes]
                properties:
                  outcomes: {type: array, items: {type: string, x-extensible-enum: [added, updated, present, expired, conflict, quota_exceeded]}, description: 'The outcome of each item, in the order of the items.'}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '413':
          description: The body or an item is too large. Nothing was changed.
          x-codes: [request_too_large, response_too_large]
          content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/export:
    parameters: [{$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    get:
      operationId: export
      tags: [operator]
      summary: List the records and values of all tenants in the form that an import accepts.
      description: |
        The pages have all records and then all values, ordered by tenant, scope, and key. Each page is a linearizable read.
        Items in the scope `onced:remembered` have the hashes of up to 1,000 remembered keys (§3.21) of any tenants. Most come last. Import them unchanged.
        A running operation is exported as `unknown`. The call is audited with its number of items.
      parameters:
        - {name: cursor, in: query, description: The `next_cursor` of the previous page., schema: {type: string}}
      responses:
        '200':
          description: A page of items. It can be empty even if more pages follow.
          content:
            application/json:
              schema:
                type: object
                required: [items, next_cursor]
                properties:
                  items: {type: array, items: {$ref: '#/components/schemas/Item'}, description: The records and values.}
                  next_cursor: {type: string, description: 'The `cursor` for the next page, or `""` on the last page.'}
                  routes: {type: array, items: {$ref: '#/components/schemas/RouteState'}, description: The active settings of the gateways' routes. Only on the last page.}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/routes:
    parameters: [{$ref: '#/components/parameters/service'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    get:
      operationId: route_list
      tags: [operator]
      summary: List the routes of all gateways, with their settings and gaps.
      responses:
        '200':
          description: The routes of all gateways.
          content: {application/json: {schema: {$ref: '#/components/schemas/Routes'}}}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503': {$ref: '#/components/responses/Unavailable'}
    post:
      operationId: route_claim
      tags: [operator]
      summary: Claim up to 200 routes, by announcing the settings with which a gateway identifies their requests.
      description: |
        A gateway repeats this call every 5 seconds (§3.11). A cluster remembers up to 10,000 routes. It forgets a route 30 days
        after a gateway last claimed it, unless the route has live keys.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/RouteClaimRequest'}
            examples:
              one: {value: {routes: [{service: payments, name: POST /charge, match: POST /charge, settings: [{name: scope, value: account}], purpose: use}]}}
      responses:
        '200':
          description: The routes of all gateways.
          content: {application/json: {schema: {$ref: '#/components/schemas/Routes'}}}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '413': {$ref: '#/components/responses/RequestTooLarge'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/routes/accept:
    parameters: [{$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    post:
      operationId: route_accept
      tags: [operator]
      summary: Accept new settings of routes although they hide live keys, and open a gap.
      description: The call follows §3.11, and is safe to repeat. It is audited, unless it is a dry run.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/RouteAcceptRequest'}
            examples:
              count: {value: {digests: [k3v9q2xa], dry_run: true}}
      responses:
        '200':
          description: The settings are accepted, or the dry run is done.
          content:
            application/json:
              schema:
                type: object
                required: [routes]
                properties:
                  routes:
                    description: The consequences, in the order of the digests.
                    type: array
                    items:
                      type: object
                      required: [route, changes, protected, hidden_keys]
                      properties:
                        route: {$ref: '#/components/schemas/RouteState', description: The route with its new settings.}
                        changes: {type: array, items: {type: string}, description: The names of the settings that change.}
                        protected: {type: boolean, description: The route's lookup can find the operations of the hidden keys.}
                        hidden_keys: {type: integer, format: int64, description: How many live keys the settings hide. Only a dry run counts them.}
                        at_least: {type: boolean, description: The time ran out before all keys were counted.}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '413': {$ref: '#/components/responses/RequestTooLarge'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/gap/start:
    parameters: [{$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    post:
      operationId: gap_start
      tags: [operator]
      summary: Start a gap for routes whose requests ran without a record.
      description: The call follows §3.12, is safe to repeat, and is audited.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/GapStartRequest'}
            examples:
              one: {value: {digests: [k3v9q2xa]}}
      responses:
        '200':
          description: The gaps have started.
          content: {application/json: {schema: {type: object}}}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '413': {$ref: '#/components/responses/RequestTooLarge'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/gap/end:
    parameters: [{$ref: '#/components/parameters/service'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    post:
      operationId: gap_end
      tags: [operator]
      summary: End the gaps of some routes, or all gaps.
      description: Send either `digests` or `all`. The call follows §3.12, is safe to repeat, and is audited.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/GapEndRequest'}
            examples:
              all: {value: {all: true}}
              one: {value: {digests: [k3v9q2xa]}}
      responses:
        '200':
          description: The gaps have ended.
          content: {application/json: {schema: {type: object}}}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '413': {$ref: '#/components/responses/RequestTooLarge'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/tokens:
    parameters: [{$ref: '#/components/parameters/service'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    get:
      operationId: token_list
      tags: [admin]
      summary: List the API tokens that the cluster stores.
      responses:
        '200':
          description: The tokens, oldest first.
          content: {application/json: {schema: {$ref: '#/components/schemas/APITokenList'}}}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503': {$ref: '#/components/responses/Unavailable'}
    post:
      operationId: token_create
      tags: [admin]
      summary: Create an API token that has at most the caller's rights and lifetime.
      description: The call is audited.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/TokenCreateRequest'}
            examples:
              one: {value: {name: bob, roles: [support], tenant: acme, expires_in: 90d}}
      responses:
        '200':
          description: The token. No other response contains it.
          content: {application/json: {schema: {$ref: '#/components/schemas/APIToken'}}}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '413': {$ref: '#/components/responses/RequestTooLarge'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/tokens/revoke:
    parameters: [{$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    post:
      operationId: token_revoke
      tags: [admin]
      summary: Revoke API tokens.
      description: The call is audited.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/TokenRevokeRequest'}
            examples:
              one: {value: {names: [shop], reason: leaked}}
      responses:
        '200':
          description: The revoked tokens.
          content: {application/json: {schema: {$ref: '#/components/schemas/APITokenList'}}}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '413': {$ref: '#/components/responses/RequestTooLarge'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/tokens/confirm:
    parameters: [{$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    post:
      operationId: token_confirm
      tags: [admin]
      summary: Confirm API tokens that a restore or a recovery has suspended, so that they work again.
      description: Send either `names` or `all`. The call is audited.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/TokenConfirmRequest'}
            examples:
              one: {value: {names: [shop]}}
      responses:
        '200':
          description: The confirmed tokens.
          content: {application/json: {schema: {$ref: '#/components/schemas/APITokenList'}}}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '413': {$ref: '#/components/responses/RequestTooLarge'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/batch:
    parameters: [{$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}, {$ref: '#/components/parameters/bodyForm'}]
    post:
      operationId: batch
      tags: [holder]
      summary: Run up to 1,000 reserves, completes, releases, and renews in one call.
      description: |
        A batch is not a transaction: its operations succeed or fail individually. Those on the same key run in order, and
        all others at the same time. An invalid operation gets a result with the status 400.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/Batch'}
            examples:
              each:
                value:
                  operations:
                    - {op: reserve, key: a, scope: s, fingerprint: pay 12.99 to acme}
                    - {op: complete, key: b, token: 1, response: {status: 201, body: ok}}
                    - {op: release, key: c, owner: 7QK4}
                    - {op: renew, key: d, token: 3, checkpoint: {step: 2}}
      responses:
        '200':
          description: The results, in the order of the operations.
          content: {application/json: {schema: {$ref: '#/components/schemas/Results'}}}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '413': {$ref: '#/components/responses/RequestTooLarge'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/whoami:
    parameters: [{$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    get:
      operationId: whoami
      tags: [node]
      summary: Get the name, the tenant, and the roles of the caller.
      responses:
        '200':
          description: The caller. With `--no-auth`, its name is `anonymous`, and it has all roles.
          content: {application/json: {schema: {$ref: '#/components/schemas/Caller'}}}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/cluster:
    parameters: [{$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    get:
      operationId: cluster
      tags: [node]
      summary: Get the cluster's state as this node sees it.
      responses:
        '200':
          description: The state.
          content: {application/json: {schema: {$ref: '#/components/schemas/Cluster'}}}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/cluster/diagnosis:
    parameters: [{$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    get:
      operationId: diagnosis
      tags: [admin]
      summary: Measure the disks, clocks, and connections of the members, for `onced doctor`.
      description: The call takes up to 5 seconds, and also works without a leader and before the cluster has formed.
      responses:
        '200':
          description: The measurements.
          content:
            application/json:
              schema:
                type: object
                required: [nodes]
                properties:
                  nodes: {type: array, items: {$ref: '#/components/schemas/NodeDiagnosis'}, description: 'This node, followed by the others that respond to it.'}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/cluster/comparison:
    parameters: [{$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    get:
      operationId: compare
      tags: [admin]
      summary: Compare what the members store in one short range of keys.
      parameters:
        - {name: cursor, in: query, description: The `next_cursor` of the previous page., schema: {type: string}}
      responses:
        '200':
          description: The keys that differ.
          content:
            application/json:
              schema:
                type: object
                required: [nodes, left_out, compared, total, differences]
                properties:
                  nodes: {type: array, items: {type: string}}
                  left_out: {type: array, items: {type: string}, description: The members that have failed to respond on any page so far.}
                  compared: {type: integer, format: int64, description: The keys in this range.}
                  total: {type: integer, format: int64, description: About how many keys a table has.}
                  differences:
                    type: array
                    items:
                      type: object
                      required: [tenant, scope, key, holds]
                      properties:
                        tenant: {type: string}
                        scope: {type: string}
                        key: {type: string}
                        holds: {type: object, additionalProperties: {type: string}, description: 'By node: a state and a checksum, or `missing`.'}
                  next_cursor: {type: string, description: Absent on the last page.}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/cluster/incident:
    parameters: [{$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    delete:
      operationId: incidentClear
      tags: [admin]
      summary: Clear the incident about tables that differed.
      responses:
        '200':
          description: The cluster has no incident now.
          content:
            application/json:
              schema:
                type: object
                required: [cleared]
                properties:
                  cleared: {type: string, description: 'The incident, or empty if there was none.'}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/events:
    parameters: [{$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    get:
      operationId: events
      tags: [node]
      summary: Follow the state of the cluster.
      description: |
        The response is a stream of server-sent events. It ends when the node shuts down or the API token is revoked.

        - `cluster` is sent every second. It has the response of `GET /v1/cluster`.
        - `notices` is sent when the stream starts and after each change, but only to the roles `gateway`, `operator`, and
          `admin`, because a notice can name any tenant. It is an object whose `notices` are the last 50 elections, failed
          nodes, and warnings of all nodes, newest first. Each has the time `at`, the `node`, the `level` (`info`, `warn`,
          or `error`), a `text`, how many `times` it happened, and optional `details`.

        Repetitions within a few minutes become one notice, with the `details` of the latest. A node loses its notices when
        it restarts.
      responses:
        '200':
          description: The events.
          content: {text/event-stream: {schema: {type: string}}}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/reports:
    parameters: [{$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    post:
      operationId: report
      tags: [node]
      summary: Report the counts and warnings of a gateway or a middleware.
      description: |
        Senders report about every 10 seconds what they have counted since their previous report. The node keeps the
        counts in memory for 24 hours, and `GET /v1/cluster` shows their sum. The call also works without a leader.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/Report'}
            examples:
              counts: {value: {observed: [{route: POST /charges, result: replayed, count: 2}], unmatched: [{request: POST /refunds, count: 1}]}}
      responses:
        '204': {description: The counts were added.}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '413': {$ref: '#/components/responses/RequestTooLarge'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/cluster/members:
    parameters: [{$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    post:
      operationId: member_add
      tags: [admin]
      summary: Add a node to the cluster.
      description: |
        The node is a learner until it has caught up, and then becomes a voter. The call is audited. It can be repeated, for
        example after `503`, when the change may have taken effect.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/MemberAddRequest'}
            examples:
              learner: {value: {id: n4, address: '10.0.0.4:8481'}}
      responses:
        '200':
          description: The member.
          content: {application/json: {schema: {$ref: '#/components/schemas/Member'}}}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '409': {$ref: '#/components/responses/MembershipRefused'}
        '413': {$ref: '#/components/responses/RequestTooLarge'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/cluster/members/{id}:
    parameters:
      - {$ref: '#/components/parameters/tenant'}
      - {$ref: '#/components/parameters/requestID'}
      - {$ref: '#/components/parameters/cluster'}
      - {name: id, in: path, required: true, description: 'The node''s name (`--node-id`).', schema: {type: string, minLength: 1, maxLength: 64}, example: n4}
    delete:
      operationId: member_remove
      tags: [admin]
      summary: Remove a node from the cluster. Its process stops.
      description: No acknowledged write is lost. The call is audited. If it is repeated after it has succeeded, it returns `404`.
      parameters:
        - {name: force, in: query, description: Removes the node even if the remaining voters have no majority. The cluster then accepts no writes until enough of them are back., schema: {type: boolean, default: false}, example: true}
        - {name: reason, in: query, description: 'Why, for the audit log.', schema: {type: string, maxLength: 1024}, example: hardware replaced}
      responses:
        '204': {description: Removed.}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NoMember'}
        '409': {$ref: '#/components/responses/MembershipRefused'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/backup:
    parameters: [{$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    get:
      operationId: backup
      tags: [admin]
      summary: Download a consistent copy of all records of all tenants, for `onced restore`.
      description: |
        The backup contains every write that was acknowledged before the call. It ends with a checksum, which `onced backup`
        verifies. A download that is shorter than `Content-Length` is incomplete. A node creates one backup at a time, and
        returns `503` for a second one. The call is audited.
      parameters:
        - {name: stale, in: query, description: 'Copies the node''s own table, which can be out of date. This works without a leader.', schema: {type: boolean, default: false}, example: true}
      responses:
        '200':
          description: The backup.
          headers:
            Onced-Backup-Index: {description: The backup contains at least all log entries up to this index., schema: {type: integer, format: int64, minimum: 0}}
            Onced-Backup-Cluster: {description: The ID of the cluster., schema: {type: string}}
          content: {application/octet-stream: {schema: {type: string, format: binary}}}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /debug/pprof/{name}:
    parameters: [{$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    get:
      operationId: profile
      tags: [admin]
      summary: Download a profile of this node, for `go tool pprof` or `go tool trace`.
      description: A node records one CPU profile and one trace at a time, and returns `503` for a second one. The call is audited.
      parameters:
        - {name: name, in: path, required: true, description: The kind of profile. `profile` is the CPU profile., schema: {type: string, enum: [profile, trace, heap, allocs, goroutine]}, example: trace}
        - {name: seconds, in: query, description: "How long to record `profile` (by default 30) or `trace` (by default 1).", schema: {type: integer, format: int32, minimum: 1, maximum: 60}, example: 1}
      responses:
        '200':
          description: The profile.
          content: {application/octet-stream: {schema: {type: string, format: binary}}}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /metrics:
    parameters: [{$ref: '#/components/parameters/tenant'}, {$ref: '#/components/parameters/requestID'}, {$ref: '#/components/parameters/cluster'}]
    get:
      operationId: metrics
      tags: [node]
      summary: Get the node's metrics for Prometheus.
      description: With `--metrics-by-tenant`, the call requires the `gateway`, `operator`, `admin`, or `metrics` role.
      responses:
        '200':
          description: Metrics in Prometheus text format.
          content: {text/plain: {schema: {type: string}}}
        '400': {$ref: '#/components/responses/BadCall'}
        '401': {$ref: '#/components/responses/Unauthenticated'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /healthz:
    get:
      operationId: healthz
      tags: [node]
      summary: Check that the process is running.
      description: Once the process is stopping, its listener responds with `503 unavailable` instead.
      security: []
      responses:
        '200':
          description: The process is running.
          content: {application/json: {schema: {type: object, required: [status], properties: {status: {type: string, x-extensible-enum: [ok]}}}}}
  /readyz:
    get:
      operationId: readyz
      tags: [node]
      summary: Check that the node is a voter, has a leader, is caught up, and has disk space unless no majority has.
      description: A node that is not ready responds with `503 unavailable`.
      security: []
      responses:
        '200':
          description: The node is ready.
          content: {application/json: {schema: {type: object, required: [status], properties: {status: {type: string, x-extensible-enum: [ready]}}}}}
        '503': {$ref: '#/components/responses/Unavailable'}
  /problems/:
    get:
      operationId: problems
      tags: [node]
      summary: Explain all error codes.
      security: []
      responses:
        '200': {$ref: '#/components/responses/Page'}
  /problems/{code}:
    get:
      operationId: problem
      tags: [node]
      summary: Explain an error code, including whether it is safe to retry.
      security: []
      parameters:
        - {name: code, in: path, required: true, schema: {$ref: '#/components/schemas/Code'}, example: outcome_unknown, description: The code of an error.}
      responses:
        '200': {$ref: '#/components/responses/Page'}
        '404':
          description: No error has this name.
          x-codes: [invalid_request]
          content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
  /openapi.yaml:
    get:
      operationId: openapi
      tags: [node]
      summary: Get the OpenAPI description of this API.
      security: []
      responses:
        '200':
          description: OpenAPI 3.1.
          content: {application/yaml: {schema: {type: string}}}

components:
  securitySchemes:
    token:
      type: http
      scheme: bearer
      description: |
        An API token with one or more of the roles `client`, `gateway`, `operator`, `admin`, `backup`, `support`, and
        `metrics`. Nodes with `--no-auth` do not require one.
  parameters:
    key:
      name: key
      in: path
      required: true
      description: |
        The key, percent-encoded and without quotes, in the calls below `/v1/keys/{key}`. A `/` is `%2F`. A key consists of
        printable ASCII.
      schema: {type: string, minLength: 1, maxLength: 255, pattern: '^[ -~]+$'}
      example: order-42
    scope:
      name: scope
      in: query
      description: The scope of the key in the path. The default is the empty scope.
      schema: {$ref: '#/components/schemas/Scope'}
      example: POST /charge
    tenant:
      name: Onced-Tenant
      in: header
      description: |
        The tenant, if it is not that of the API token. The roles `gateway` and `operator` can choose it, and so can a
        `support` token that is not limited to a tenant. A tenant's name has 1 to 128 characters from `A-Za-z0-9._:@-`.
        Operators name the tenant of a private service as `billing/acme` (§3.22).
      schema: {type: string, pattern: '^([A-Za-z0-9._:@-]{1,40}/)?[A-Za-z0-9._:@-]{1,128}$'}
      example: acme
    service:
      name: Onced-Service
      in: header
      description: |
        Limits an operator's call to a private service, or to `default`. If the cluster has a private service, an import, the creation
        of a service's token, and a change of all tenants or gaps require it. An import of an export can use `*` (§3.22).
      schema: {type: string}
      example: default
    bodyForm:
      name: Onced-Body
      in: header
      description: |
        With `binary`, a replay is faster: it is `application/octet-stream`, and has the JSON, a zero byte, and the stored body.
        The field `attached_bytes` has the body's length, unless that is 0. In a batch, a replay has `body_base64` instead.
      schema: {type: string}
      example: text
    requestID:
      name: X-Request-Id
      in: header
      description: An ID for the request in the node's log. The response has the same header. The default is a random ID.
      schema: {type: string, pattern: '^[A-Za-z0-9._:@/+=-]{1,128}$'}
      example: req-1
    cluster:
      name: Onced-Cluster
      in: header
      description: |
        The ID of the cluster that the call is meant for. A node of another cluster does nothing, responds with
        `503 unavailable` and its own `cluster`, and closes the connection.
      schema: {type: string}
  responses:
    Settled:
      description: The record, without its stored response.
      content: {application/json: {schema: {$ref: '#/components/schemas/Record'}}}
    Page:
      description: A page in HTML or, if the request accepts only that, plain text.
      content: {text/html: {schema: {type: string}}, text/plain: {schema: {type: string}}}
    BadKeyCall:
      description: The key in the path, or another part of the request, is invalid. Nothing was changed.
      x-codes: [idempotency_key_invalid, invalid_request]
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
    BadCall:
      description: The request is invalid. Nothing was changed.
      x-codes: [invalid_request]
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
    Unauthenticated:
      description: The API token is missing or not valid. The error does not reveal whether a key exists.
      headers: {WWW-Authenticate: {schema: {type: string, x-extensible-enum: [Bearer]}}}
      x-codes: [unauthenticated]
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
    Forbidden:
      description: The API token does not allow this call. The error does not reveal whether a key exists.
      x-codes: [forbidden]
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
    NotFound:
      description: The key has no record.
      x-codes: [key_not_found]
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
    ReserveRefused:
      description: The key cannot be reserved. The caller must not start the operation.
      headers: {Retry-After: {$ref: '#/components/headers/RetryAfter'}}
      x-codes: [request_in_progress, idempotency_conflict, outcome_unknown, key_expired, stale_token, route_changed, step_not_executed, guard_in_progress, guard_outcome_unknown, guard_already_done, operation_pending, payment_canceled]
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
    HolderRefused:
      description: The caller no longer holds the reservation, or the record is already completed.
      x-codes: [stale_token, already_completed]
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
    CompleteRefused:
      description: The caller no longer holds the reservation, the record is already completed, or one of its steps is running or unknown.
      x-codes: [stale_token, already_completed, request_in_progress, outcome_unknown]
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
    AnswerRefused:
      description: The question has been answered, or is no longer the latest.
      x-codes: [stale_token]
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
    RenewRefused:
      description: |
        The caller no longer holds the reservation, the record is already completed, its outcome was reported as unknown, or
        the settings of its route are retired (§3.12).
      x-codes: [stale_token, already_completed, outcome_unknown, route_changed]
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
    ResolveRefused:
      description: The operation is still running (see `force`), the record is already completed, another attempt has taken over, someone else has decided, or one of its steps is unknown.
      x-codes: [request_in_progress, already_completed, stale_token, outcome_unknown]
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
    AllowRefused:
      description: The record is not settled, has another token, or someone else has decided.
      x-codes: [request_in_progress, outcome_unknown, stale_token]
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
    CheckRefused:
      description: The record is not unconfirmed, has another token, or someone else has decided.
      x-codes: [stale_token]
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
    MarkerChanged:
      description: The application has set the key again.
      x-codes: [stale_token]
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
    ForgetRefused:
      description: The record is not settled (see `force`), or another attempt has taken over.
      x-codes: [request_in_progress, outcome_unknown, stale_token]
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
    MembershipRefused:
      description: The change would harm the cluster, or it contradicts the current membership. Nothing was changed.
      x-codes: [invalid_request]
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
    NoMember:
      description: The cluster has no member with this name.
      x-codes: [invalid_request]
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
    RequestTooLarge:
      description: The body is too large. Nothing was changed.
      x-codes: [request_too_large]
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
    ResponseTooLarge:
      description: The response is too large to store. Nothing was changed, so a holder keeps its reservation.
      x-codes: [response_too_large]
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
    Limited:
      description: The tenant exceeds its rate or its number of keys. Nothing was changed.
      headers: {Retry-After: {$ref: '#/components/headers/RetryAfter'}}
      x-codes: [rate_limited, quota_exceeded]
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
    Unavailable:
      description: |
        The cluster could not process the call in time. After a reserve, the caller must not start the operation. Other
        calls may have taken effect, so repeat them (§3.7).
      headers: {Retry-After: {$ref: '#/components/headers/RetryAfter'}}
      x-codes: [unavailable]
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
  headers:
    RetryAfter:
      description: When to send the request again, in seconds. The same value as `retry_after`.
      schema: {type: integer, format: int64, minimum: 1}
  schemas:
    Scope: {title: scope, type: string, maxLength: 255, pattern: '^[ -~]*$', description: A string of up to 255 bytes of printable ASCII. It names a part of a tenant's keys.}
    Duration: {title: duration, type: string, description: 'A string such as `"30s"`, `"1h30m"`, or `"30d"`.', examples: [30s, 24h, 1h30m]}
    Time: {title: time, type: string, format: date-time, description: 'A string in RFC 3339, in UTC with milliseconds, such as `"2026-01-02T12:00:00.000Z"`.'}
    Token: {title: fencing token, type: integer, format: int64, minimum: 1, maximum: 9007199254740991, description: A positive integer below 2^53. It identifies one reservation (§3.2) or one question.}
    Checkpoint: {title: checkpoint, description: Any JSON value of up to 4 KiB.}
    CheckpointObject: {type: object, x-also-accepts: [{$ref: '#/components/schemas/Checkpoint'}], description: A checkpoint in a request.}
    Code:
      type: string
      x-extensible-enum: [idempotency_key_required, idempotency_key_invalid, invalid_request, unauthenticated, forbidden, key_not_found, request_in_progress, idempotency_conflict,
        outcome_unknown, key_expired, stale_token, already_completed, response_too_large, request_too_large, rate_limited, quota_exceeded, response_not_kept,
        upstream_unavailable, unavailable, route_changed, step_not_executed, guard_in_progress, guard_outcome_unknown, guard_already_done,
        operation_pending, payment_canceled]
    Problem:
      description: The body of an error.
      type: object
      required: [type, title, status, detail, code, retry]
      properties:
        type: {type: string, pattern: '^/problems/[a-z_]+$', description: 'The path of a page that explains the code: `/problems/{code}` on a node. A gateway uses `/.onced/problems/{code}`.'}
        title: {type: string, description: A summary of the code.}
        status: {type: integer, format: int32, description: The HTTP status.}
        detail: {type: string, description: What happened in this case.}
        code: {$ref: '#/components/schemas/Code', description: Identifies the error for programs.}
        retry: {type: string, x-extensible-enum: [fix, same_key, stop], description: 'The retry advice: `fix` the request, send it again with the `same_key`, or `stop`.'}
        retry_after: {type: integer, format: int64, minimum: 1, description: 'How many whole seconds to wait before a retry. It is at least 1, and for a running operation at most the remaining lease, rounded up. The `Retry-After` header has the same value.'}
        refused: {type: string, x-extensible-enum: [overload, disk, no_leader, tables_differ], description: 'Why the node turned a new key away. This request has changed nothing.'}
        record: {$ref: '#/components/schemas/Record', description: 'The record that caused the error, without its response. A gateway never shows it to clients.'}
        cluster: {$ref: '#/components/schemas/ProblemCluster'}
    ProblemCluster:
      description: The node's own cluster, if the request names another one in `Onced-Cluster`.
      type: object
      required: [id, members]
      properties:
        id: {type: string, description: The ID of that cluster.}
        members: {type: integer, format: int64, description: The number of its members.}
    Reserve:
      type: object
      additionalProperties: false
      required: [fingerprint]
      properties:
        fingerprint: {type: string, description: 'Identifies the content of the request, in up to 256 bytes. It is compared as is, and can be `""`. A reserve with another fingerprint is a conflict (§3.6).'}
        owner: {type: string, description: 'A nonce of up to 64 bytes, new for every attempt (§3.7). By default, the node generates one.'}
        lease: {$ref: '#/components/schemas/Duration', description: 'How long the reservation is valid without a renewal, from 100 milliseconds to 24 hours. The default is `30s`.'}
        retention: {$ref: '#/components/schemas/Duration', description: 'How long the record is kept after its completion, from 1 second to 400 days. The default is `24h`.'}
        tombstone: {$ref: '#/components/schemas/Duration', description: 'How long the key is refused after the retention, up to 400 days. With the default, `0s`, the request is remembered instead (§3.21).'}
        on_lapse: {type: string, enum: [hold, retry], description: 'What happens when the lease expires (§2.1). With `hold`, the record becomes unknown. With `retry`, the next reserve takes over. The default is `hold`.'}
        wait: {$ref: '#/components/schemas/Duration', description: 'How long a duplicate waits for the running operation, or a new key for its guard, up to 60 seconds. After waiting, the reserve is treated as if it had just arrived. The default is `0s`.'}
        takeover: {$ref: '#/components/schemas/Token', description: The token of an `unknown` record whose operation never happened. The reserve then starts the next attempt.}
        route: {type: string, description: "The kind of operation, such as `POST /accounts/{account}/charge`, for lists and metrics. At most 256 bytes."}
        request: {type: string, description: "The method and URL of the request without its query, such as `POST https://api.example.com/accounts/7/charge`. At most 1 KiB."}
        service: {type: string, description: Identifies the service that runs the operation. Only gateways of this service look it up. At most 64 bytes. Requires the `gateway` or `operator` role.}
        timeout: {description: How long the holder waits for the operation., $ref: '#/components/schemas/Duration'}
        probe_after: {description: How long the service can continue after the `timeout`. A gateway sends the `lookup_after` of its route., $ref: '#/components/schemas/Duration'}
        lookup: {$ref: '#/components/schemas/Lookup', description: Says that the caller can look the operation up (§3.13). Requires `timeout`. Excludes `steps` and the policy `retry`.}
        steps: {type: boolean, description: 'Says that the operation has effects only in its steps, so that the next reserve with `steps` can resume it (§3.14).'}
        step: {$ref: '#/components/schemas/Step', description: Says that the key is that of a step (§3.14).}
        labels: {$ref: '#/components/schemas/Labels', description: 'What the operation is about, such as its order.'}
        once_per: {$ref: '#/components/schemas/Guard', description: 'Refuses this key if another key with the same value of a label is running, is unknown, or may have succeeded (§3.16).'}
        one_at_a_time: {$ref: '#/components/schemas/Guard', description: Refuses this key while another key with the same value of a label is running or unknown (§3.16).}
        pays: {$ref: '#/components/schemas/Payment'}
        operation: {$ref: '#/components/schemas/NamedOperation'}
        observe_guards: {type: boolean, description: 'Grants the reservation even if a guard refuses it. Set it only if the operation runs regardless, or has already run (§3.16).'}
    Name: {title: name, type: string, minLength: 1, maxLength: 64, pattern: '^[ -~]+$', description: A string of 1 to 64 bytes of printable ASCII.}
    LabelName: {title: label name, type: string, pattern: '^[A-Za-z][A-Za-z0-9_.-]{0,63}$', description: 'A string of up to 64 letters, digits, and `_.-` that starts with a letter.'}
    Labels:
      title: labels
      description: |
        An object with up to 8 labels, such as `{"order": "A-1042"}`. Each value is a string of 1 to 255 bytes, or an
        integer, which is the same as its digits in a string.
      type: object
      additionalProperties: {type: string, minLength: 1, maxLength: 255, x-also-accepts: [{type: integer}]}
    NamedOperation:
      description: |
        Makes this a named operation, which any process with its name can resume (§3.20). The node then computes the
        fingerprint. Requires `steps`, `timeout`, and the `gateway` or `operator` role.
      type: object
      additionalProperties: false
      required: [name]
      properties:
        name: {$ref: '#/components/schemas/Name', description: The name of the operation.}
        account: {type: string, description: 'The account, in up to 1 KiB. Each question hands it back.'}
        input: {type: string, description: 'The input as a string of JSON, in up to 64 KiB. Each question hands it back.'}
        resume: {$ref: '#/components/schemas/Token', description: 'To resume the operation, the token of the question that has offered it. A resume has only `name` and `resume`. Any other reserve requires `account` and `input`.'}
    Payment:
      description: The order that the operation pays (§3.19). Requires `timeout`, and the `gateway` or `operator` role.
      type: object
      additionalProperties: false
      required: [order]
      properties:
        order:
          description: 'The one to four parts of the order''s number. A part can also be an integer, and a single part needs no array, so `["7"]`, `"7"`, and `7` are the same order.'
          type: array
          items: {type: string, x-also-accepts: [{type: integer}]}
          x-also-accepts: [{type: string}, {type: integer}]
        name: {$ref: '#/components/schemas/Name', description: The name within which the order is unique. The default is `payment`.}
        proof: {type: boolean, description: 'Declares that the lookup misses no charge, because it asks the provider, or because the operation records its intent first.'}
        probes: {type: boolean, description: Says that the caller looks up an unknown outcome of this key by itself. The reserve of such a key then fails with `outcome_unknown`.}
        within: {$ref: '#/components/schemas/Duration', description: 'For the step that pays: how long after the call of its named operation a resume may still start the step (§3.20). The default is `1h`.'}
        answer: {$ref: '#/components/schemas/PaymentAnswer'}
        lookup: {$ref: '#/components/schemas/OrderLookup'}
    OrderLookup:
      description: Says who looks the order up in the background if this attempt is interrupted.
      type: object
      additionalProperties: false
      required: [name]
      properties:
        name: {$ref: '#/components/schemas/Name', description: The name with which those callers get their questions.}
        input: {type: string, description: Is handed back in each question. It must name the order. At most 16 KiB.}
    PaymentAnswer:
      description: The answer to a question about the order.
      type: object
      additionalProperties: false
      required: [status]
      properties:
        token: {$ref: '#/components/schemas/Token', description: The token of the question.}
        status: {type: string, enum: [paid, unpaid, failed, pending, unknown, denied], description: 'What the lookup says: `paid`, `unpaid`, `failed`, or `pending`. Send `unknown` if the lookup has failed, and `denied` if the service hides the order from this caller.'}
    OrderGuard:
      description: The order of a payment (§3.19), as a record or an item shows it.
      type: object
      required: [label, name]
      properties:
        label: {$ref: '#/components/schemas/LabelName', description: The label whose value is the order.}
        name: {$ref: '#/components/schemas/Name', description: The name within which the order is unique.}
        proof: {type: boolean, description: Whether the reserve had `proof`.}
    OrderStatus:
      description: |
        `paid` if that answer about the order has completed the record, which then never replays. `failed` if the record no
        longer blocks its order.
      type: string
      x-extensible-enum: [paid, failed]
    Guard:
      description: A guard (§3.16). A request can also have just the name of the label in its place.
      x-also-accepts: [{$ref: '#/components/schemas/LabelName'}]
      type: object
      required: [label]
      properties:
        label: {$ref: '#/components/schemas/LabelName', description: The label whose value the guard compares.}
        name: {type: string, description: 'Only records whose guard has the same name count. At most 512 bytes. In a reserve, the default is its `route`.'}
        across_accounts: {type: boolean, description: 'The value is unique across tenants, and the guard spans them. Requires the `gateway` or `operator` role.'}
    ErasedLabels:
      description: Replaces `labels` after an erasure. It has the digest of each value, by the label's name.
      type: object
      additionalProperties: {type: string}
    Erase:
      description: Send exactly one of `key`, `label_value`, and `everything`.
      type: object
      additionalProperties: false
      properties:
        key: {type: string, minLength: 1, description: 'Erases one record with its steps. With a scope such as `onced:redis:0`, it erases a value of the Redis port.'}
        scope: {$ref: '#/components/schemas/Scope', description: The scope of the `key`.}
        label: {$ref: '#/components/schemas/LabelName', description: The name of the label with `label_value`. The default is any label.}
        label_value: {type: string, minLength: 1, maxLength: 255, description: Erases the records that have a label with this value.}
        everything: {type: boolean, description: Erases all records and values of the tenant.}
        all_tenants: {type: boolean, description: Includes all tenants instead of one. Requires `label_value` or `account`.}
        account: {type: string, minLength: 1, description: 'With `all_tenants`, only the tenants that are certainly derived from this account.'}
        reason: {type: string, maxLength: 1024, description: 'Why, for the history and the audit log. Only a dry run can omit it.'}
        dry_run: {type: boolean, description: 'Only counts, and changes nothing.'}
        cursor: {type: string, description: The `next_cursor` of the previous page.}
    Allow:
      type: object
      additionalProperties: false
      required: [reason]
      properties:
        reason: {type: string, minLength: 1, maxLength: 1024, description: 'Why, for the history and the audit log.'}
        token: {$ref: '#/components/schemas/Token', description: Changes the record only if it still has this token.}
    Lookup:
      description: |
        In a reserve, this object says that the caller can ask its service whether the operation has happened.
        All its fields are optional.
      type: object
      properties:
        name: {$ref: '#/components/schemas/Name', description: Callers with this name get questions about the key in the background.}
        account: {type: string, description: 'The account, in up to 1 KiB. Each question hands it back.'}
        by_account: {type: boolean, description: 'The lookup never finds the operation of another account. Callers without accounts must set it too. Without it, an operation that the lookup finds during a gap stays unknown until an operator settles it (§3.13).'}
    Step:
      description: Identifies a step (§3.14), and the operation that it belongs to.
      type: object
      required: [name, key]
      properties:
        name: {$ref: '#/components/schemas/Name', description: The name of the step.}
        key: {type: string, description: The key of the operation.}
        scope: {$ref: '#/components/schemas/Scope', description: The scope of the operation.}
        token: {$ref: '#/components/schemas/Token', description: The token of the operation's attempt. Required in a reserve.}
    Asked:
      type: object
      required: [outcome, replayed, question]
      properties:
        outcome: {type: string, const: lookup}
        replayed: {type: boolean, x-extensible-enum: [false], description: Always `false`.}
        question: {$ref: '#/components/schemas/Question', description: What to look up.}
    Question:
      description: |
        A request of the cluster to look something up. Most questions are about the operation of a key, and get their answer
        through `POST /v1/keys/{key}/answer`. The fields `order` and `input` mark the two other kinds.
      type: object
      required: [tenant, scope, key, token, attempt, within]
      properties:
        tenant: {type: string, description: 'Together, they identify the record.'}
        scope: {type: string, description: 'Together, they identify the record.'}
        key: {type: string, description: 'Together, they identify the record.'}
        token: {$ref: '#/components/schemas/Token', description: Identifies the question in its answer.}
        attempt: {type: integer, format: int64, minimum: 0, description: 'The number of the unknown attempt, or 0 for an unused key during a gap.'}
        account: {type: string, description: As in the reserve.}
        request: {type: string, description: As in the reserve.}
        within: {$ref: '#/components/schemas/Duration', description: The time limit of the lookup.}
        order: {type: boolean, description: 'The question is about the order of `pays` (§3.19). Its answer is the `pays.answer` of the next reserve, or in the background, an `order_status`.'}
        input: {type: string, description: 'With `order`, that of `pays.lookup`. Otherwise, the question offers a named operation with this input (§3.20). Send no answer. Instead, reserve the key with `"operation": {"name": "shop/checkout", "resume": 18}`.'}
    Answer:
      type: object
      additionalProperties: false
      required: [token]
      properties:
        token: {$ref: '#/components/schemas/Token', description: The token of the question.}
        outcome: {type: string, enum: [executed, not_executed, unknown], description: '`executed` if the operation happened, `not_executed` if it did not, and `unknown` if the lookup could not tell.'}
        response: {$ref: '#/components/schemas/Response', description: 'The response that duplicates get. Required for `executed`, and valid only for it.'}
        reason: {type: string, description: "Why the lookup could not tell, for the node's log. At most 1 KiB."}
        order_status: {type: string, enum: [paid, unpaid, failed, pending, unknown, denied], description: Replaces `outcome` for a question about an order.}
        proof: {type: boolean, description: 'With `order_status`: as in `pays`.'}
    Attempts:
      description: |
        An array of the attempts that may have run, oldest first. It is missing in the usual case of one attempt that its
        holder ended in time.
      type: array
      items:
        type: object
        required: [number, outcome]
        properties:
          number: {type: integer, format: int64, minimum: 0, description: The number of the attempt. It keeps counting after a release. 0 is an attempt from before a gap.}
          operation_attempt: {type: integer, format: int64, description: "For a step, the number of the operation's attempt that ran it."}
          started_at: {$ref: '#/components/schemas/Time', description: When the attempt started.}
          unknown_at: {$ref: '#/components/schemas/Time', description: When its outcome became unknown.}
          unknown_reason: {type: string, description: Why its outcome became unknown.}
          outcome: {type: string, x-extensible-enum: [running, unknown, executed, not_executed], description: What is known about the attempt.}
          settled_by: {type: string, x-extensible-enum: [holder, lookup, operator], description: Who settled it.}
          settled_at: {$ref: '#/components/schemas/Time', description: When it was settled.}
    Response:
      description: The response of an operation, as the cluster stores and replays it.
      type: object
      required: [status]
      properties:
        status: {type: integer, format: int32, minimum: 100, maximum: 599, description: 'The HTTP status, at least 100.'}
        headers: {type: array, items: {type: array, items: {type: string}}, description: 'Pairs of a name and a value. A value that is not valid UTF-8 is encoded in base64, and its pair has `"base64"` as a third element.'}
        body: {type: string, description: 'The body, if it is UTF-8.'}
        body_base64: {type: string, contentEncoding: base64, description: 'The body, if it is not UTF-8. A call can send any body in this form.'}
        body_omitted: {type: boolean, description: The body is not kept.}
        reference: {type: string, description: 'With `body_omitted`, where the body can be found.'}
    Complete:
      description: Send either `response` or `outcome`.
      type: object
      additionalProperties: false
      required: [token]
      properties:
        token: {$ref: '#/components/schemas/Token', description: The token of the reservation.}
        response: {$ref: '#/components/schemas/Response', description: The response that duplicates get.}
        outcome: {type: string, enum: [unknown], description: '`unknown` reports that the operation may have happened.'}
        reason: {type: string, description: Why the outcome is unknown. At most 1 KiB.}
        stop: {type: boolean, description: 'With an unknown outcome, passes a named operation on (§3.20).'}
        retention: {$ref: '#/components/schemas/Duration', description: Replaces the retention of the record.}
    Release:
      description: Send either `token` or `owner`.
      type: object
      additionalProperties: false
      properties:
        token: {$ref: '#/components/schemas/Token', description: The token of the reservation.}
        owner: {type: string, description: 'The owner to cancel after a reserve has failed (§3.7). The call releases that owner''s reservation if there is one, and makes its late reserves fail. Once the cluster has decided a cancel, it always returns `200`.'}
    Renew:
      type: object
      additionalProperties: false
      required: [token]
      properties:
        token: {$ref: '#/components/schemas/Token', description: The token of the reservation.}
        lease: {$ref: '#/components/schemas/Duration', description: The length of the new lease. The default is the length of the previous one.}
        checkpoint: {$ref: '#/components/schemas/CheckpointObject', description: The progress so far. The reservation of the next attempt contains it.}
    Resolve:
      type: object
      additionalProperties: false
      required: [outcome, reason]
      properties:
        token: {description: Settles the record only if it still has this token. The default is its current token., $ref: '#/components/schemas/Token'}
        outcome: {type: string, enum: [completed, released, resumed], description: '`completed` stores the `response`, and `released` makes the key unused. `resumed` settles nothing, but lets a stopped named operation go on (§3.20).'}
        response: {$ref: '#/components/schemas/Response', description: The response that duplicates get. Required for `completed`.}
        reason: {type: string, minLength: 1, description: 'Why, for the history and the audit log. At most 1 KiB.'}
        force: {type: boolean, description: 'Also settles a record that is `in_progress`, although its holder may still be running the operation.'}
    ResolveMarker:
      type: object
      additionalProperties: false
      required: [scope, key, token, outcome, reason]
      properties:
        scope: {description: As in the list of markers., $ref: '#/components/schemas/Scope'}
        key: {type: string, description: As in the list of markers.}
        token: {description: As in the list of markers., $ref: '#/components/schemas/Token'}
        outcome: {type: string, enum: [completed, released], description: '`completed` stores the `value`, and `released` deletes the key.'}
        value: {type: string, description: 'Required for `completed`: the value that the application would have stored after the operation. The key then expires after 24 hours, or when the marker would have, if that is later.'}
        reason: {type: string, minLength: 1, description: 'Why, for the history and the audit log. At most 1 KiB.'}
    Batch:
      type: object
      additionalProperties: false
      required: [operations]
      properties:
        operations: {type: array, maxItems: 1000, items: {$ref: '#/components/schemas/Operation'}, description: 'Each has the following fields, and the request fields of the call that `op` names, except `wait`.'}
    Operation:
      description: The fields of the call that `op` names, except `wait`.
      type: object
      required: [op, key]
      properties:
        op: {type: string, enum: [reserve, complete, release, renew], description: The call.}
        key: {type: string, minLength: 1, maxLength: 255, pattern: '^[ -~]+$', description: 'The key, without percent-encoding.'}
        scope: {$ref: '#/components/schemas/Scope', description: The scope of the key.}
        tenant: {type: string, description: 'Like the `Onced-Tenant` header, and with the same rules. The default is the tenant of the batch.'}
        route_digest: {type: string, description: 'Like the `Onced-Route` header of a reserve. Requires the `gateway` or `operator` role.'}
        fingerprint: {type: string}
        owner: {type: string}
        lease: {$ref: '#/components/schemas/Duration'}
        retention: {$ref: '#/components/schemas/Duration'}
        tombstone: {$ref: '#/components/schemas/Duration'}
        on_lapse: {type: string, enum: [hold, retry]}
        takeover: {$ref: '#/components/schemas/Token'}
        token: {$ref: '#/components/schemas/Token'}
        response: {$ref: '#/components/schemas/Response'}
        outcome: {type: string, enum: [unknown]}
        reason: {type: string}
        stop: {type: boolean}
        route: {type: string}
        request: {type: string}
        service: {type: string}
        timeout: {$ref: '#/components/schemas/Duration'}
        probe_after: {$ref: '#/components/schemas/Duration'}
        lookup: {$ref: '#/components/schemas/Lookup'}
        steps: {type: boolean}
        step: {$ref: '#/components/schemas/Step'}
        labels: {type: object} # With Labels, a Java client would send an empty map, which only a reserve accepts.
        once_per: {$ref: '#/components/schemas/Guard'}
        one_at_a_time: {$ref: '#/components/schemas/Guard'}
        pays: {$ref: '#/components/schemas/Payment'}
        operation: {$ref: '#/components/schemas/NamedOperation'}
        observe_guards: {type: boolean}
        checkpoint: {$ref: '#/components/schemas/CheckpointObject'}
    ReserveResult:
      description: The result of a reserve. Depending on its `outcome`, it has the fields of `Reserved`, `Replayed`, or `Asked`.
      type: object
      required: [outcome, replayed]
      properties:
        outcome: {type: string, x-extensible-enum: [reserved, replayed, lookup], description: 'Run the operation only after `reserved`. After `replayed`, use the `response`. After `lookup`, answer the `question`.'}
        replayed: {type: boolean, description: 'Whether the `outcome` is `replayed`. It is also false for a question, so it is no permission to run.'}
        repeated: {type: boolean}
        key: {type: string}
        token: {$ref: '#/components/schemas/Token'}
        owner: {type: string}
        attempt: {type: integer, format: int64}
        lease: {$ref: '#/components/schemas/Duration'}
        lease_expires_at: {$ref: '#/components/schemas/Time'}
        checkpoint: {$ref: '#/components/schemas/Checkpoint'}
        gap_quiet_at: {$ref: '#/components/schemas/Time'}
        step_seed: {type: string}
        steps: {type: array, items: {type: string}}
        would_refuse: {type: string}
        response: {$ref: '#/components/schemas/Response'}
        completed_at: {$ref: '#/components/schemas/Time'}
        expires_at: {$ref: '#/components/schemas/Time'}
        question: {$ref: '#/components/schemas/Question'}
    Reserved:
      type: object
      required: [outcome, replayed, repeated, key, token, owner, attempt, lease, lease_expires_at]
      properties:
        outcome: {type: string, const: reserved}
        replayed: {type: boolean, x-extensible-enum: [false], description: Always `false`.}
        repeated: {type: boolean, description: Whether this owner already had the reservation.}
        key: {type: string, description: The key.}
        token: {$ref: '#/components/schemas/Token', description: 'Proves the reservation in a complete, a release, or a renew.'}
        owner: {type: string, description: 'The owner that the caller supplied, or that the node generated.'}
        attempt: {type: integer, format: int64, minimum: 1, description: 'The number of the attempt: 1, plus 1 for each takeover.'}
        lease: {$ref: '#/components/schemas/Duration', description: The length of the lease.}
        lease_expires_at: {$ref: '#/components/schemas/Time', description: When the lease expires.}
        checkpoint: {$ref: '#/components/schemas/Checkpoint', description: What an earlier attempt stored with a renew.}
        gap_quiet_at: {description: 'Present if the operation may have run before a gap (§3.12). From this time on, no attempt from before the gap is running.', $ref: '#/components/schemas/Time'}
        step_seed: {type: string, description: 'With `steps`, the value from which the keys of the steps are derived (§3.14).'}
        steps: {type: array, items: {type: string}, description: The steps that earlier attempts have begun.}
        would_refuse: {type: string, enum: [guard_in_progress, guard_outcome_unknown, guard_already_done], description: The refusal that `observe_guards` has overridden.}
    Replayed:
      type: object
      required: [outcome, replayed, response, completed_at]
      properties:
        outcome: {type: string, const: replayed}
        replayed: {type: boolean, x-extensible-enum: [true], description: Always `true`.}
        response: {$ref: '#/components/schemas/Response', description: The stored response.}
        completed_at: {$ref: '#/components/schemas/Time', description: When the record was completed.}
        expires_at: {$ref: '#/components/schemas/Time', description: When the retention ends. Missing only for a step whose operation is not completed.}
        owner: {type: string, description: 'The owner of the latest reservation, if there was one.'}
    Released:
      type: object
      required: [key]
      properties:
        key: {type: string, description: The key.}
    Renewed:
      type: object
      required: [lease_expires_at]
      properties:
        lease_expires_at: {$ref: '#/components/schemas/Time', description: When the lease expires.}
    Record:
      description: What the cluster holds for one key. If its state is `absent`, it has only the required fields, unless a list shows its attempts.
      type: object
      required: [key, scope, tenant, state]
      properties:
        key: {type: string, description: 'Together, they identify the record.'}
        scope: {type: string, description: 'Together, they identify the record.'}
        tenant: {type: string, description: 'Together, they identify the record.'}
        state: {type: string, x-extensible-enum: [absent, in_progress, completed, unknown, expired], description: The state (§2.1).}
        fingerprint: {type: string, description: The fingerprint of the request that first used the key.}
        attempt: {type: integer, format: int64, minimum: 1, description: 'The number of the attempt: 1, plus 1 for each takeover.'}
        token: {$ref: '#/components/schemas/Token', description: The token of the latest reservation.}
        owner: {type: string, description: The owner of the latest reservation.}
        route: {type: string, description: As in the latest reserve.}
        request: {type: string, description: As in the latest reserve.}
        service: {type: string, description: As in the latest reserve.}
        route_digest: {type: string, description: The gateway's route of an unknown attempt.}
        timeout: {$ref: '#/components/schemas/Duration', description: As in the latest reserve.}
        probe_after: {$ref: '#/components/schemas/Duration', description: As in the latest reserve.}
        on_lapse: {type: string, x-extensible-enum: [hold, retry], description: As in the first reserve. The default is `hold`.}
        created_at: {$ref: '#/components/schemas/Time', description: When the key was first reserved.}
        lease: {$ref: '#/components/schemas/Duration', description: The length of the lease. Only in an `in_progress` or `unknown` record.}
        lease_expires_at: {$ref: '#/components/schemas/Time', description: When the lease expires. Only in an `in_progress` or `unknown` record.}
        reported_unknown_at:
          $ref: '#/components/schemas/Time'
          description: When the holder reported the outcome as unknown. Missing if the lease expired without a report.
        imported: {type: boolean, description: 'The record''s outcome, which can be `unknown`, comes from an import.'}
        unknown_reason: {type: string, description: Why the outcome is unknown.}
        gap_quiet_at: {description: 'Present if the operation may have run before a gap (§3.12). From this time on, no attempt from before the gap is running.', $ref: '#/components/schemas/Time'}
        may_run_until:
          $ref: '#/components/schemas/Time'
          description: |
            The operation of an unknown record may still be running until this time. **Do not release the key earlier.** Missing
            if the holder did not say how long the operation can take.
        completed_at: {$ref: '#/components/schemas/Time', description: When the record was completed.}
        expires_at: {$ref: '#/components/schemas/Time', description: When the retention of a completed record ends.}
        response: {$ref: '#/components/schemas/Response', description: The stored response.}
        lookup: {$ref: '#/components/schemas/Lookup', description: As in the latest reserve.}
        step: {$ref: '#/components/schemas/Step', description: Present if the record is a step (§3.14).}
        steps: {type: array, items: {type: string}, description: "The names of the operation's steps, in the order of their start."}
        unfinished: {type: boolean, description: 'The operation was interrupted after it had started a step, or it is a named operation without a holder. The next retry resumes it.'}
        operation: {$ref: '#/components/schemas/RecordOperation'}
        attempts: {$ref: '#/components/schemas/Attempts', description: The attempts that may have run (§3.15).}
        labels: {$ref: '#/components/schemas/Labels', description: The labels of the reserve.}
        once_per: {$ref: '#/components/schemas/Guard', description: The guards of the reserve (§3.16).}
        one_at_a_time: {$ref: '#/components/schemas/Guard', description: The guards of the reserve (§3.16).}
        declined: {type: boolean, description: 'The operation is completed without any effect, so guards ignore it.'}
        pays: {$ref: '#/components/schemas/OrderGuard', description: Present if the operation pays an order (§3.19).}
        order_status: {$ref: '#/components/schemas/OrderStatus'}
        unconfirmed: {type: boolean, description: 'An operator still has to check the paid order (§3.19). From feature level 14, the record then has no `expires_at`.'}
        allowed: {type: boolean, description: An operator has told the guards to ignore the record.}
        erased_labels: {$ref: '#/components/schemas/ErasedLabels'}
        erased_at: {$ref: '#/components/schemas/Time', description: When an operator erased the content (§3.17).}
        tombstone_until: {$ref: '#/components/schemas/Time', description: When the tombstone of a completed or expired record ends.}
        blocks: {type: boolean, description: A guard refuses other keys because of this record.}
        would_refuse: {type: string, x-extensible-enum: [guard_in_progress, guard_outcome_unknown, guard_already_done], description: The refusal that `observe_guards` has overridden.}
        repeats: {$ref: '#/components/schemas/RecordRepeats'}
        response_status: {type: integer, format: int64, description: The status of the stored response. Only in a list.}
        result: {type: string, description: 'The state for people, such as `declined` or `succeeded`. Only in a list.'}
        earlier_attempts: {type: array, items: {$ref: '#/components/schemas/Sentence'}, description: The earlier attempts that may have run. Only in a list.}
    Sentence:
      description: A text for people, which can change in any release.
      type: object
      required: [text]
      properties:
        text: {type: string, description: 'It can have the placeholders `{time}` and `{value}`.'}
        time: {$ref: '#/components/schemas/Time', description: 'Replaces `{time}`.'}
        value: {type: string, description: 'Replaces `{value}`. It can be the text of a user.'}
    Story:
      description: What the console and the commands say about a key.
      type: object
      required: [result, headline, retry]
      properties:
        result: {type: string, description: As in a list.}
        headline: {$ref: '#/components/schemas/Sentence', description: What has happened.}
        details: {type: array, items: {$ref: '#/components/schemas/Sentence'}, description: The doubts and the reasons.}
        retry: {$ref: '#/components/schemas/Sentence', description: What a retry does now.}
        block: {$ref: '#/components/schemas/Sentence', description: 'Which keys it blocks, and until when.'}
        standing: {type: array, items: {$ref: '#/components/schemas/Sentence'}, description: 'Why guards ignore it, or have not stopped it.'}
    RecordOperation:
      description: Present for a named operation that has not ended (§3.20).
      type: object
      required: [name]
      properties:
        name: {$ref: '#/components/schemas/Name', description: The name of the operation.}
        resume_at: {type: string, format: date-time, description: When the next resume is due.}
        stopped: {type: string, x-extensible-enum: [step, code, no_process, crashes, age, gap, erased], description: Why the operation waits for an operator.}
    RecordRepeats:
      description: In a list by label, present if an earlier record on the same page is an operation of the same kind.
      type: object
      required: [key, scope, tenant, cause, text]
      properties:
        key: {type: string, description: 'Together, they identify the earlier record.'}
        scope: {type: string, description: 'Together, they identify the earlier record.'}
        tenant: {type: string, description: 'Together, they identify the earlier record.'}
        cause: {type: string, x-extensible-enum: [allowed, after_decline, after_unknown, while_running, other_account, erased, same_request, other_request], description: The likely reason for the second key.}
        text: {type: string, description: That reason as a sentence.}
    Page:
      description: One page of a list.
      type: object
      required: [records, next_cursor]
      properties:
        records: {type: array, items: {$ref: '#/components/schemas/Record'}, description: 'The records, without their responses.'}
        next_cursor: {type: string, description: 'The `cursor` for the next page, or `""` on the last page.'}
    Matches:
      allOf:
        - {$ref: '#/components/schemas/Page'}
        - properties:
            hashed_scope: {type: string, description: 'A scope in which keys of several parts are stored as digests. Only all parts together find such a key, so a record may exist that is not listed.'}
    Item:
      description: |
        A record, or a value of the Redis port, in a form that does not depend on a cluster. An import takes `null` for a
        missing field, and also reads times in PostgreSQL's form.

        A record is invalid if its key, scope, request, or fingerprint shows that no retry would match it, for example
        because of outer spaces, or a pattern such as `/orders/:id` instead of a path. To store such a record anyway, set
        `attempt`, as every export does.
      type: object
      required: [tenant]
      properties:
        tenant: {type: string, description: The tenant.}
        scope: {$ref: '#/components/schemas/Scope', description: 'The scope. For a value, it is the number of its database.'}
        key: {type: string, description: 'The key, if it is UTF-8.'}
        key_base64: {type: string, contentEncoding: base64, description: 'The key, if it is not UTF-8.'}
        state: {type: string, x-extensible-enum: [completed, unknown, expired], description: '`completed`, `unknown`, or `expired`. An `unknown` value is a marker. The default is `completed`.'}
        fingerprint: {type: string, description: 'If it is missing, the first reserve sets it. That reserve needs a majority of the nodes, unlike other replays.'}
        attempt: {type: integer, format: int64, description: As in a record.}
        route: {type: string, description: As in a record.}
        request: {type: string, description: 'The method and the path. Without a `fingerprint`, a reserve with another method or path is a conflict. Case, escapes, and a trailing slash are ignored.'}
        created_at: {$ref: '#/components/schemas/Time', description: The default is the time of the import.}
        completed_at: {$ref: '#/components/schemas/Time', description: The default is `created_at`.}
        expires_at: {$ref: '#/components/schemas/Time', description: 'When the retention ends. It needs a time zone, and can be `infinity`. Ignored for an `unknown` record.'}
        retention: {$ref: '#/components/schemas/Duration', description: 'Applies without `expires_at`. It counts from the import or, for an `unknown` record, from its later completion. The default is 24 hours for a record, and forever for a value.'}
        tombstone: {$ref: '#/components/schemas/Duration', description: 'How long the key is refused after the retention. Without it, the request is remembered instead (§3.21).'}
        unknown_reason: {type: string, description: As in a record.}
        checkpoint: {$ref: '#/components/schemas/Checkpoint', description: The checkpoint of an `unknown` record.}
        response: {$ref: '#/components/schemas/Response', description: Required for a completed record.}
        labels: {$ref: '#/components/schemas/Labels', description: As in a reserve.}
        once_per: {$ref: '#/components/schemas/Guard', description: 'As in a reserve, but each guard needs its `name`. Guards never refuse an import.'}
        one_at_a_time: {$ref: '#/components/schemas/Guard', description: 'As in a reserve, but each guard needs its `name`. Guards never refuse an import.'}
        declined: {type: boolean, description: 'The operation had no effect. Guards count a completed item unless it is `declined` or `allowed`, whatever its status.'}
        pays: {$ref: '#/components/schemas/OrderGuard', description: The order that the operation pays (§3.19).}
        order_status: {$ref: '#/components/schemas/OrderStatus', description: As in a record.}
        checked: {type: boolean, description: 'An operator has checked the order. Otherwise, a completed record with the `order_status` `paid` is unconfirmed.'}
        allowed: {type: boolean, description: An operator has told the guards to ignore the record.}
        value: {type: string, description: Makes the item a value of the Redis port.}
        value_base64: {type: string, contentEncoding: base64, description: The same for a value that is not UTF-8.}
        erased_labels: {$ref: '#/components/schemas/ErasedLabels', description: 'Replaces `labels` in an erased item, and is valid only there.'}
        erased: {type: boolean, description: 'An export sets this for an erased record. The record stays erased: the import drops any content that the item still has.'}
        value_erased: {type: boolean, description: 'An export sets this for an erased value, which stays erased.'}
        operation:
          description: |
            Gives a record its steps, and makes an `unknown` record `unfinished` (§3.14). With a `name`, an `account`, a
            `caller`, and an `input`, the record is a named operation, which is stopped with the reason `gap` (§3.20). After a
            resume, imports no longer change the record.
          type: object
          properties:
            name: {type: string, description: As in the reserve of a named operation.}
            account: {type: string, description: As in the reserve of a named operation.}
            caller: {type: string, description: The tenant of the API tokens that can resume the operation.}
            input: {type: string, description: The input as a string of JSON. It must match the fingerprint.}
            steps: {type: array, items: {type: string}, description: The names of the steps that have begun.}
            skipped: {type: array, items: {type: string}, description: The steps that never run again.}
            required: {type: array, items: {type: string}, description: The steps that are unknown unless their own items have a result.}
            payment: {type: string, description: The step that has started as the payment.}
            replaced: {type: boolean, description: Another key has tried to pay the order.}
            canceled: {type: string, x-extensible-enum: [canceled_as_paid, canceled_for_key, canceled_by_age], description: Why the payment was canceled.}
            step_seed: {type: string, description: Only in an erased record. Keep it as it was exported.}
            ran_outside_steps: {type: boolean, description: An attempt without steps may have had an effect. Keep it as it was exported.}
            tag: {type: string, description: Tells requests with the same fingerprint apart. Keep it as it was exported.}
    History:
      type: object
      required: [replays]
      properties:
        replays: {$ref: '#/components/schemas/Replays'}
        story: {$ref: '#/components/schemas/Story'}
        attempts: {$ref: '#/components/schemas/Attempts', description: The attempts that may have run (§3.15).}
        remembered:
          type: array
          description: The days in UTC on which requests with this key were completed that are now only remembered (§3.21).
          items: {type: string, format: date}
        step: {$ref: '#/components/schemas/Step', description: Present if the key is that of a step.}
        steps:
          description: The steps of the operation.
          type: array
          items:
            type: object
            required: [name, record, attempts]
            properties:
              name: {type: string, description: The name of the step.}
              state: {type: string, description: Its state for people.}
              record: {$ref: '#/components/schemas/Record', description: The record of the step.}
              attempts: {$ref: '#/components/schemas/Attempts', description: The attempts of the step.}
        decisions:
          type: array
          description: The last 100 decisions about the key, newest first. Only for the roles `operator` and `support`.
          items: {$ref: '#/components/schemas/Decision'}
    Remembered:
      type: object
      required: [operations]
      properties:
        operations:
          description: The operations.
          type: array
          items:
            type: object
            required: [completed_on, blocks]
            properties:
              completed_on: {type: string, format: date, description: The day in UTC.}
              key: {type: string, description: The key. Only in a search by `id`.}
              guard_digest: {type: string, description: 'Equal for operations with the same tenant, guard, and value. Absent in a search by `id`.'}
              blocks: {type: boolean, description: False if an operator had allowed or forgotten the operation before the call.}
    Replays:
      description: |
        How often callers received the stored response. The nodes count this in memory. They lose the counts when they
        restart, and drop the oldest counts after many keys.
      type: object
      required: [count, since, complete]
      properties:
        count: {type: integer, format: int64, minimum: 0, description: The number of replays.}
        last_at: {$ref: '#/components/schemas/Time', description: The time of the last replay. Missing if the count is 0.}
        since: {$ref: '#/components/schemas/Time', description: The count includes all replays after this time. Earlier ones can be missing.}
        complete: {type: boolean, description: '`false` if a node did not respond. Its replays are missing.'}
    Decisions:
      type: object
      required: [decisions, next_cursor]
      properties:
        decisions: {type: array, items: {$ref: '#/components/schemas/Decision'}, description: The decisions.}
        next_cursor: {type: string, description: 'The `cursor` for the next page, or `""` on the last page.'}
    Decision:
      description: Who settled, deleted, allowed, erased, or resumed a key, and why. A call that changes nothing is not a decision.
      type: object
      required: [at, who, action, reason, tenant, scope, key, attempt]
      properties:
        at: {$ref: '#/components/schemas/Time', description: When the operator decided.}
        who: {type: string, description: The name of the operator's API token.}
        action: {type: string, x-extensible-enum: [completed, released, deleted, allowed, checked, erased, resumed], description: What the operator did.}
        reason: {type: string, description: The reason that the operator gave.}
        tenant: {type: string, description: 'Together, they identify the record.'}
        scope: {type: string, description: 'Together, they identify the record.'}
        key: {type: string, description: 'Together, they identify the record.'}
        route: {type: string, description: As in the record.}
        request: {type: string, description: As in the record.}
        attempt: {type: integer, format: int64, minimum: 1, description: As in the record.}
    Results:
      type: object
      required: [results]
      properties:
        results: {type: array, items: {$ref: '#/components/schemas/Result'}, description: 'Each is the body that the individual call would return, with its HTTP status in the field `status`.'}
    Result:
      description: The status and the body of the individual call.
      x-variants:
        - {allOf: [{$ref: '#/components/schemas/CallStatus'}, {$ref: '#/components/schemas/Reserved'}]}
        - {allOf: [{$ref: '#/components/schemas/CallStatus'}, {$ref: '#/components/schemas/Replayed'}]}
        - {allOf: [{$ref: '#/components/schemas/CallStatus'}, {$ref: '#/components/schemas/Asked'}]}
        - {allOf: [{$ref: '#/components/schemas/CallStatus'}, {$ref: '#/components/schemas/Record'}]}
        - {allOf: [{$ref: '#/components/schemas/CallStatus'}, {$ref: '#/components/schemas/Released'}]}
        - {allOf: [{$ref: '#/components/schemas/CallStatus'}, {$ref: '#/components/schemas/Renewed'}]}
        - {$ref: '#/components/schemas/Problem'}
      type: object
      required: [status]
      properties:
        status: {type: integer, format: int32}
        outcome: {type: string}
        replayed: {type: boolean}
        repeated: {type: boolean}
        key: {type: string}
        token: {$ref: '#/components/schemas/Token'}
        owner: {type: string}
        attempt: {type: integer, format: int64}
        lease: {$ref: '#/components/schemas/Duration'}
        lease_expires_at: {$ref: '#/components/schemas/Time'}
        checkpoint: {$ref: '#/components/schemas/Checkpoint'}
        gap_quiet_at: {$ref: '#/components/schemas/Time'}
        step_seed: {type: string}
        steps: {type: array, items: {type: string}}
        would_refuse: {type: string}
        response: {$ref: '#/components/schemas/Response'}
        completed_at: {$ref: '#/components/schemas/Time'}
        expires_at: {$ref: '#/components/schemas/Time'}
        question: {$ref: '#/components/schemas/Question'}
        scope: {type: string}
        tenant: {type: string}
        state: {type: string}
        fingerprint: {type: string}
        route: {type: string}
        request: {type: string}
        service: {type: string}
        route_digest: {type: string}
        timeout: {$ref: '#/components/schemas/Duration'}
        probe_after: {$ref: '#/components/schemas/Duration'}
        on_lapse: {type: string}
        created_at: {$ref: '#/components/schemas/Time'}
        reported_unknown_at: {$ref: '#/components/schemas/Time'}
        imported: {type: boolean}
        unknown_reason: {type: string}
        may_run_until: {$ref: '#/components/schemas/Time'}
        lookup: {$ref: '#/components/schemas/Lookup'}
        step: {$ref: '#/components/schemas/Step'}
        unfinished: {type: boolean}
        operation: {$ref: '#/components/schemas/RecordOperation'}
        attempts: {$ref: '#/components/schemas/Attempts'}
        labels: {$ref: '#/components/schemas/Labels'}
        once_per: {$ref: '#/components/schemas/Guard'}
        one_at_a_time: {$ref: '#/components/schemas/Guard'}
        declined: {type: boolean}
        pays: {$ref: '#/components/schemas/OrderGuard'}
        order_status: {$ref: '#/components/schemas/OrderStatus'}
        unconfirmed: {type: boolean}
        allowed: {type: boolean}
        erased_labels: {$ref: '#/components/schemas/ErasedLabels'}
        erased_at: {$ref: '#/components/schemas/Time'}
        tombstone_until: {$ref: '#/components/schemas/Time'}
        blocks: {type: boolean}
        repeats: {$ref: '#/components/schemas/RecordRepeats'}
        response_status: {type: integer, format: int64, description: The status of the stored response. Only in a list.}
        result: {type: string, description: 'The state for people, such as `declined` or `succeeded`. Only in a list.'}
        earlier_attempts: {type: array, items: {$ref: '#/components/schemas/Sentence'}, description: The earlier attempts that may have run. Only in a list.}
        type: {type: string}
        title: {type: string}
        detail: {type: string}
        code: {$ref: '#/components/schemas/Code'}
        retry: {type: string}
        retry_after: {type: integer, format: int64}
        refused: {type: string}
        record: {$ref: '#/components/schemas/Record'}
        cluster: {$ref: '#/components/schemas/ProblemCluster'}
    CallStatus:
      type: object
      required: [status]
      properties:
        status: {type: integer, format: int32, minimum: 200, maximum: 299}
    APIToken:
      description: An API token that the cluster stores.
      type: object
      required: [name, tenant, roles, state, created_at, created_by]
      properties:
        token: {type: string, description: The secret. Only the response that creates the token contains it.}
        warning: {type: string, description: Set in that response if tokens with the same role have another tenant.}
        name: {type: string, description: 'The name of the token, as the audit log shows it.'}
        tenant: {type: string, description: 'The tenant of calls that name none. With `*`, that is `default`, and the `support` role covers all tenants.'}
        roles: {type: array, items: {type: string}, description: The roles of the token.}
        state: {type: string, x-extensible-enum: [active, suspended, expired, revoked], description: Only an `active` token is accepted.}
        created_at: {type: string, format: date-time, description: When the token was created.}
        created_by: {type: string, description: The name of the token that created it.}
        expires_at: {type: string, format: date-time, description: When the token expires. Missing if it never does.}
        revoked_at: {type: string, format: date-time, description: When the token was revoked.}
        revoked_by: {type: string, description: The name of the token that revoked it.}
    APITokenList:
      description: A list of API tokens.
      type: object
      required: [now, tokens]
      properties:
        now: {type: string, format: date-time, description: The time of the cluster.}
        tokens: {type: array, items: {$ref: '#/components/schemas/APIToken'}, description: The tokens.}
    Caller:
      type: object
      required: [name, tenant, roles]
      properties:
        name: {type: string, description: 'The name of the token, or `""` if it has none.'}
        tenant: {type: string, description: 'The tenant of the `Onced-Tenant` header or, without this header, of the token.'}
        roles: {type: array, items: {type: string, x-extensible-enum: [client, gateway, operator, admin, backup, support, metrics]}, description: The roles of the token.}
        reads_all_tenants: {type: boolean, description: The role `support` is not limited to one tenant.}
        services: {$ref: '#/components/schemas/Services', description: 'Missing if there is only one, or if the token belongs to one.'}
    Services:
      description: The services of a cluster (§3.22).
      type: object
      properties:
        default: {type: array, items: {type: string}, description: The tenants of the default service's `gateway` tokens in the tokens file.}
        private: {type: array, items: {type: string}, description: The private services.}
    Cluster:
      type: object
      required: [cluster_id, node_id, role, leader, term, members, commit_index, applied_index, last_snapshot_index, health, problems]
      properties:
        cluster_id: {type: string, description: The ID of the cluster.}
        node_id: {type: string, description: The ID of this node.}
        role: {type: string, x-extensible-enum: [leader, follower, candidate, learner, starting], description: The role of this node in Raft.}
        leader: {type: string, description: 'The ID of the leader, or `""` if this node knows none.'}
        term: {type: integer, format: int64, description: The current term of Raft.}
        members: {type: array, items: {$ref: '#/components/schemas/Member'}, description: 'The members, with their versions, disks, certificates, and backups.'}
        commit_index: {type: integer, format: int64, description: 'The last log entry that is committed, that this node has applied, and that its latest snapshot contains.'}
        applied_index: {type: integer, format: int64, description: 'The last log entry that is committed, that this node has applied, and that its latest snapshot contains.'}
        last_snapshot_index: {type: integer, format: int64, description: 'The last log entry that is committed, that this node has applied, and that its latest snapshot contains.'}
        feature_level: {type: integer, format: int64, description: The feature level of the cluster. It rises when the members support a higher one. A release that does not support it cannot run in the cluster.}
        remembered:
          type: object
          description: What the cluster remembers after the end of records (§3.21). Absent below feature level 13.
          required: [since, days, keys, limit]
          properties:
            since: {type: string, format: date, description: The day from which it remembers all requests.}
            days: {type: integer, format: int64, description: The days from then until today.}
            keys: {type: integer, format: int64, minimum: 0, description: The remembered keys and values of `once_per`.}
            limit: {type: integer, format: int64, minimum: 0, description: 'The number beyond which the oldest days are forgotten, or 0 until the leader has set it.'}
            shortened: {type: boolean, description: The limit has made the cluster forget days that it would otherwise still remember.}
        encryption: {$ref: '#/components/schemas/Encryption', description: The encryption keys. Missing if no member has one.}
        health: {type: string, x-extensible-enum: [healthy, degraded, no_majority], description: '`healthy`, `degraded` if there are `problems`, or `no_majority` if protected requests are refused.'}
        problems: {type: array, items: {type: string}, description: Each problem and how to fix it. Empty if the cluster is healthy.}
        routes: {description: 'The routes of the gateways, with numbers instead of the digests of secrets. Missing without routes and gaps.', $ref: '#/components/schemas/Routes'}
        unknown_keys:
          type: array
          description: |
            The keys whose outcome is unknown, by route. They are counted every 10 seconds, without onced's own records. Missing
            if there are none.
          items: {$ref: '#/components/schemas/UnknownKeys'}
        services: {$ref: '#/components/schemas/Services', description: Missing if there is only one.}
        unknown_groups:
          type: array
          description: The unknown keys that wait for an operator, the largest group first. Only for tokens that may see all tenants.
          items: {$ref: '#/components/schemas/UnknownGroup'}
        unconfirmed_orders: {$ref: '#/components/schemas/UnconfirmedOrders', description: Paid orders whose handler was interrupted. Missing if there are none.}
        hints: {type: array, items: {type: string}, description: Advice for the operator that does not affect `health`. Missing if there is none.}
        observed:
          type: array
          description: The requests of routes that only observe, in the last 24 hours, summed over the members that respond.
          items: {$ref: '#/components/schemas/ObservedCount'}
        observing: {type: array, items: {type: string}, description: The routes that were in a report of the last 30 seconds.}
        failed_reloads: {type: array, items: {type: string}, description: The gateways without a node that have reported a failed reload in the last 30 seconds.}
        warnings: {type: array, items: {$ref: '#/components/schemas/Warning'}, description: What middleware has reported in the last 30 seconds. `hints` explains each warning.}
        unmatched:
          type: array
          description: The write requests of the last 24 hours that had a key, but matched no route. Only for the roles `gateway`, `operator`, and `admin`.
          items: {$ref: '#/components/schemas/UnmatchedCount'}
    Report:
      type: object
      additionalProperties: false
      properties:
        observed: {type: array, maxItems: 100, items: {$ref: '#/components/schemas/ObservedCount'}, description: The requests of routes that only observe.}
        unmatched: {type: array, maxItems: 100, items: {$ref: '#/components/schemas/UnmatchedCount'}, description: 'The write requests that had a key, but matched no route.'}
        failed_reload: {type: string, description: 'The name of a gateway whose last reload has failed, in up to 256 bytes. Requires the `gateway` or `operator` role.'}
        warnings: {type: array, maxItems: 100, items: {$ref: '#/components/schemas/Warning'}, description: 'The warnings of a middleware, which repeats them while they apply. A node remembers up to 50 warnings.'}
    Warning:
      description: A mistake in a service.
      type: object
      required: [kind, subject]
      properties:
        kind: {type: string, description: '`pattern` if a guard''s pattern matches no route, `transaction` if `once` ran inside one, `hook` if the errors of a framework are not visible, `breaker` if a route refuses new keys, `issuer` if a reload changed the issuer of a node''s certificate in the last 24 hours, `token` if a service used an expired or revoked token in that time, `node_certificate` if a gateway rejects such a certificate (requires the `gateway` or `operator` role, and is a problem instead of a hint), or `result` if a step''s result was omitted in the last 24 hours.'}
        subject: {type: string, description: 'The pattern, function, framework, route, node, token, gateway, or step, in 1 to 256 bytes.'}
    ObservedCount:
      description: The requests with one result on a route that only observes.
      type: object
      required: [route, result, count]
      properties:
        route: {type: string, description: 'The route, in 1 to 256 bytes. A node counts all routes after the first 200 as `other`.'}
        result: {type: string, x-extensible-enum: [first, replayed, running, unknown, refused, guarded, unrecorded], description: What would have happened if the route had protected the request.}
        count: {type: integer, format: int64, minimum: 0, description: The number of requests. 0 only announces that the route observes.}
    UnmatchedCount:
      description: The requests that had a key, but matched no route.
      type: object
      required: [request, count]
      properties:
        request: {type: string, description: 'The method and the path, 1 to 256 bytes. A node counts all requests after the first 50 as `other`.'}
        count: {type: integer, format: int64, minimum: 0, description: The number of requests.}
    Routes:
      description: The routes of all gateways.
      type: object
      required: [now, checked, routes]
      properties:
        now: {$ref: '#/components/schemas/Time', description: The time of the cluster.}
        checked: {type: boolean, description: The cluster checks the settings of routes (feature level 4).}
        guards: {type: boolean, description: A route can add a guard (feature level 7).}
        secrets: {type: boolean, description: Gateways encrypt large responses (feature level 8).}
        orders: {type: boolean, description: A route can have `pays` (feature level 9).}
        routes: {type: array, items: {$ref: '#/components/schemas/RouteState'}, description: The routes.}
        gap_ended: {type: array, items: {type: string}, description: The services for which an operator has ended the gap of the whole cluster.}
        gap: {description: 'The gap of the whole cluster, with the latest times of its routes.', $ref: '#/components/schemas/Gap'}
    Route:
      description: A route as a gateway claims it.
      type: object
      required: [name, match]
      properties:
        service: {type: string, description: 'The name of the gateway''s service. Without a name, it is `(nodes)` for a gateway in a node, and empty for any other gateway.'}
        private_service: {type: string, description: 'For operators, the private service whose token has claimed the route. A claim cannot set it.'}
        name: {type: string, description: The pattern in a form that is the same for all spellings of `match`.}
        match: {type: string, description: The pattern as it is configured.}
        settings:
          type: array
          description: Everything that determines the ID and the fingerprint of a request.
          items:
            type: object
            required: [name, value]
            properties:
              name: {type: string, description: One setting.}
              value: {type: string, description: One setting.}
        replaces: {type: array, items: {type: string}, description: The digests of routes whose requests this one takes over.}
        lookup: {type: boolean, description: 'The route has a lookup, so it asks its service during a gap.'}
        shared_lookup: {type: boolean, description: That lookup may find the operation of another account.}
        retention_ms: {type: integer, format: int64, description: 'The route''s retention, lease, timeout, and `lookup_after`, in milliseconds.'}
        lease_ms: {type: integer, format: int64, description: 'The route''s retention, lease, timeout, and `lookup_after`, in milliseconds.'}
        timeout_ms: {type: integer, format: int64, description: 'The route''s retention, lease, timeout, and `lookup_after`, in milliseconds.'}
        probe_after_ms: {type: integer, format: int64, description: 'The route''s retention, lease, timeout, and `lookup_after`, in milliseconds.'}
    RouteState:
      description: A route with what the cluster knows about it.
      allOf:
        - {$ref: '#/components/schemas/Route'}
        - required: [digest, status]
          properties:
            digest: {type: string, description: 'Identifies the service, the pattern, and the settings. A gateway sends it with each reserve, in `Onced-Route`.'}
            status: {type: string, x-extensible-enum: [active, waiting, retired], description: Only the reserves of an active route are granted.}
            in_use: {type: boolean, description: The last refused claim came from a gateway that runs with these settings.}
            gap: {$ref: '#/components/schemas/Gap', description: The gap of the route.}
            live_until: {description: 'Until this time, the route can have live keys.', $ref: '#/components/schemas/Time'}
            seen_at: {description: 'About when a gateway last claimed it.', $ref: '#/components/schemas/Time'}
            refused_at: {description: 'About when a claim was last refused.', $ref: '#/components/schemas/Time'}
            accepted_at: {description: 'When an operator last accepted it.', $ref: '#/components/schemas/Time'}
            guarded_until: {description: 'Until this time, keys that the route''s guards count can be live.', $ref: '#/components/schemas/Time'}
            unguarded_at: {description: 'When gateways began to run the route with a guard that these settings lack.', $ref: '#/components/schemas/Time'}
            busy_until: {description: 'Until this time, attempts with earlier, longer timeouts can be running.', $ref: '#/components/schemas/Time'}
    Gap:
      description: A period in which the cluster may lack the records of operations that ran (§3.12).
      type: object
      required: [cause]
      properties:
        cause: {type: string, x-extensible-enum: [restore, recover, lost_keys, accepted_change, bypass], description: What opened the gap.}
        since: {$ref: '#/components/schemas/Time', description: When the gap began.}
        quiet_at: {description: 'From this time on, no attempt from before the gap is running.', $ref: '#/components/schemas/Time'}
        until: {$ref: '#/components/schemas/Time', description: When the gap ends.}
    UnknownGroup:
      type: object
      required: [id, route, reason, count, first, last]
      properties:
        private_service: {type: string, description: The private service of the keys. Missing for the default service.}
        id: {type: string, description: The value for `--group`. Empty for the sum of all groups after the first 20.}
        route: {type: string, description: The route of the keys.}
        reason: {type: string, description: 'Why their outcomes are unknown, with `*` in place of addresses.'}
        count: {type: integer, format: int64, description: The number of keys.}
        first: {$ref: '#/components/schemas/Time', description: The first use of the oldest key.}
        last: {$ref: '#/components/schemas/Time', description: The first use of the newest key.}
    UnconfirmedOrders:
      type: object
      required: [count]
      properties:
        count: {type: integer, format: int64, minimum: 1, description: The number of interrupted attempts.}
        latest:
          type: array
          description: The newest 20. Only the roles `gateway`, `operator`, and `admin` see them.
          items: {$ref: '#/components/schemas/UnconfirmedOrder'}
    UnconfirmedOrder:
      type: object
      required: [tenant, key_digest, since]
      properties:
        tenant: {type: string, description: The key's tenant.}
        key_digest: {type: string, description: The key's digest.}
        route: {type: string, description: The key's route.}
        since: {$ref: '#/components/schemas/Time', description: When the lookup said `paid`.}
    UnknownKeys:
      type: object
      required: [route, count, since]
      properties:
        route: {type: string, description: 'The route. It is `""` for keys without a route, and `other` for all routes after the first 100.'}
        count: {type: integer, format: int64, minimum: 1, description: The number of keys.}
        since: {$ref: '#/components/schemas/Time', description: When the outcome of the oldest key became unknown.}
        unfinished: {type: integer, format: int64, minimum: 1, description: 'How many of the keys are unfinished operations, which can be resumed.'}
        resuming: {type: integer, format: int64, minimum: 1, description: How many of the unfinished ones are named operations that go on by themselves.}
        stopped: {type: integer, format: int64, minimum: 1, description: How many of the unfinished ones are named operations that wait for an operator.}
        stop_reason: {type: string, description: The most frequent reason why these named operations have stopped.}
    Encryption:
      type: object
      description: Missing if no member has an encryption key. Keys appear only by their IDs.
      required: [complete, keys]
      properties:
        key: {type: string, description: The key that encrypts new data. Missing until all members have the same first key.}
        since: {$ref: '#/components/schemas/Time'}
        earlier: {type: array, items: {type: string}, description: 'The keys before it, newest first.'}
        complete: {type: boolean, description: Every member is known to have only files with `key`.}
        waiting: {type: string, description: Why a new key has not taken over.}
        keys:
          type: array
          items:
            type: object
            required: [id, state]
            properties:
              id: {type: string, description: Empty for data that is not encrypted.}
              state: {type: string, x-extensible-enum: [writes, waiting, needed, unused, removable, removed]}
              nodes: {type: array, items: {type: string}, description: The members whose files can need the key.}
              down: {type: array, items: {type: string}, description: The members that cannot tell.}
              backups: {type: array, items: {$ref: '#/components/schemas/BackupsFor'}}
    BackupsFor:
      type: object
      description: The backups in one place that need one encryption key.
      required: [key, location, count, newest]
      properties:
        key: {type: string, description: Empty if they are not encrypted.}
        location: {type: string}
        count: {type: integer, format: int64, minimum: 1}
        newest: {type: string, description: The name of a file.}
    Member:
      type: object
      required: [id, address, voter, role]
      properties:
        id: {type: string}
        address: {type: string}
        voter: {type: boolean}
        role: {type: string, x-extensible-enum: [leader, follower, learner, down], description: '`down` means that it does not respond to this node.'}
        applied_index: {type: integer, format: int64, description: The last log entry that it has applied. Missing if this is unknown.}
        not_ready: {type: string, description: Why it is not ready. Missing if it is ready or down.}
        version: {type: string, description: The version of onced that it runs. This field and the following ones are missing if the member is down.}
        api: {type: string, description: The base URL of its API. Missing if other machines cannot reach it.}
        redis:
          type: object
          description: Missing if the member has no Redis port, and for the roles `client` and `backup`.
          properties:
            refused:
              type: array
              description: Up to 50 kinds of commands that the port has refused with `UNSUPPORTED` in the last 24 hours, the most frequent first.
              items:
                type: object
                required: [tenant, command, reason, count, last_at]
                properties:
                  tenant: {type: string}
                  command: {type: string}
                  reason: {type: string}
                  script_sha1: {type: string}
                  script: {type: string, description: 'The beginning of the script, without comments and the content of strings.'}
                  count: {type: integer, format: int64, minimum: 1}
                  last_at: {$ref: '#/components/schemas/Time'}
        started_at: {$ref: '#/components/schemas/Time'}
        max_feature_level: {type: integer, format: int64, description: The highest feature level that the member supports.}
        disk_free_bytes: {type: integer, format: int64, minimum: 0}
        disk_min_bytes: {type: integer, format: int64, minimum: 0, description: The free disk space below which the member is not ready.}
        remembered_limit: {type: integer, format: int64, minimum: 0, description: How many remembered keys the member has room for.}
        certificates: {type: array, items: {$ref: '#/components/schemas/Certificate'}, description: The certificates that the operator must renew. Missing if there are none.}
        trust:
          type: object
          description: The secrets or the certificate authorities of the member's cluster port, each as 8 hexadecimal digits. Missing for cleartext.
          required: [setting, accepts, uses]
          properties:
            setting: {type: string, description: '`cluster_secret_file` or `cluster_tls_ca`.'}
            accepts: {type: array, items: {type: string}}
            uses: {type: string, description: "The newest secret, or the authority of the member's certificate."}
        encryption:
          type: object
          description: Missing unless the member has an `encryption_key_file`. Keys appear only by their IDs.
          required: [keys, in_use]
          properties:
            keys: {type: array, items: {type: string}, description: In the order of its file.}
            in_use: {type: array, items: {type: string}, description: The keys that its files can need. An empty one stands for data that is not encrypted.}
            backups: {type: array, items: {$ref: '#/components/schemas/BackupsFor'}}
        traffic: {$ref: '#/components/schemas/Traffic'}
        notifies: {type: boolean, description: "Missing unless the member has a `notify_url`."}
        backup:
          type: object
          description: Missing unless the member schedules backups.
          required: [interval_ms]
          properties:
            interval_ms: {type: integer, format: int64}
            newest_at: {$ref: '#/components/schemas/Time', description: When the newest backup at its destination started.}
            running_since: {$ref: '#/components/schemas/Time'}
            error: {type: string, description: Why its last attempt failed.}
    NodeDiagnosis:
      type: object
      required: [node_id, cluster_id, version, disk, resources]
      properties:
        node_id: {type: string}
        cluster_id: {type: string, description: Empty if the node has not found its cluster yet.}
        can_create: {type: boolean, description: 'Without its data, the node could take part in creating another cluster, because it has neither `cluster_id` nor `join`.'}
        version: {type: string}
        certificates: {type: array, items: {$ref: '#/components/schemas/Certificate'}}
        disk:
          type: object
          properties:
            sync_median_ms: {type: number, format: double}
            sync_max_ms: {type: number, format: double}
            error: {type: string, description: Why the syncs could not be measured.}
            free_bytes: {type: integer, format: int64}
            min_bytes: {type: integer, format: int64, description: The free space below which the node is not ready.}
            table_bytes: {type: integer, format: int64}
        peers:
          type: array
          description: The results of calling the cluster ports of the other nodes.
          items:
            type: object
            properties:
              id: {type: string}
              address: {type: string}
              error: {type: string}
              round_trip_ms: {type: number, format: double}
              clock_offset_ms: {type: number, format: double, description: How far the clock of the other node is ahead.}
        resources:
          type: object
          description: A value is 0 if it is unknown.
          properties:
            open_files: {type: integer, format: int64}
            max_open_files: {type: integer, format: int64}
            memory_bytes: {type: integer, format: int64}
            max_memory_bytes: {type: integer, format: int64}
        settings:
          type: object
          additionalProperties: {type: string}
          description: The settings that should be equal on all members. Secrets, tokens, and routes are replaced with short digests.
    Certificate:
      type: object
      required: [name, issued_at, expires_at]
      properties:
        name: {type: string, description: 'The setting that names the file: `http_tls_cert`, `cluster_tls_cert`, `cluster_tls_ca`, or `gateway.tls_cert`.'}
        issued_at: {$ref: '#/components/schemas/Time'}
        expires_at: {$ref: '#/components/schemas/Time'}
        fingerprint: {type: string, description: The first 8 hexadecimal digits of its SHA-256 fingerprint.}
        issuer: {type: string}
    Traffic:
      type: object
      description: The reserves at the member's API and gateway since it started, and how long it took to store outcomes.
      required: [executed, replayed, refused, unknown, write_latency]
      properties:
        executed: {type: integer, format: int64, minimum: 0, description: Reserves that were granted.}
        replayed: {type: integer, format: int64, minimum: 0, description: Reserves that returned a stored response.}
        refused: {type: integer, format: int64, minimum: 0, description: 'Reserves that were refused because the first request was still running, the key was used for a different request, or the tenant exceeded a limit.'}
        unknown: {type: integer, format: int64, minimum: 0, description: Reserves that were refused because the operation may have happened.}
        write_latency:
          type: array
          description: A histogram of the calls that stored an outcome. Each element counts the calls that took at most `le_ms` milliseconds. The last element counts all calls.
          items:
            type: object
            required: [le_ms, count]
            properties:
              le_ms: {type: number, format: double}
              count: {type: integer, format: int64, minimum: 0}
    MemberAddRequest:
      type: object
      additionalProperties: false
      required: [id, address]
      properties:
        id: {type: string, description: 'The node''s name (`--node-id`), 1 to 64 characters from `A-Za-z0-9._-`.'}
        address: {type: string, description: 'The address at which the other nodes reach it, as `HOST:PORT`.'}
    QuestionsRequest:
      type: object
      additionalProperties: false
      properties:
        name: {$ref: '#/components/schemas/Name', description: 'The `name` of the lookup, as in the reserves. Required without `key`.'}
        scope: {$ref: '#/components/schemas/Scope', description: The scope of the keys.}
        limit: {type: integer, format: int32, minimum: 1, maximum: 100, description: How many questions to return. The default is `8`.}
        operations: {type: boolean, description: Says that `name` is that of a named operation. Each question then offers an operation that is due for a resume (§3.20).}
        order: {$ref: '#/components/schemas/Name', description: 'The `name` in `pays`. Requests questions about such orders, in all scopes (§3.19). Requires the `gateway` or `operator` role.'}
        key: {type: string, description: 'With `order`, a gateway names the key whose order it wants to look up.'}
        token: {$ref: '#/components/schemas/Token', description: The token of that key's unknown attempt.}
    ImportRequest:
      type: object
      additionalProperties: false
      properties:
        items: {type: array, maxItems: 1000, items: {$ref: '#/components/schemas/Item'}, description: The records and values.}
        routes: {type: array, maxItems: 200, items: {$ref: '#/components/schemas/RouteState'}, description: The `routes` of an export (§3.11).}
    RouteClaimRequest:
      type: object
      additionalProperties: false
      properties:
        routes:
          description: The claims.
          type: array
          items:
            allOf:
              - {$ref: '#/components/schemas/Route'}
              - required: [purpose]
                properties:
                  purpose: {type: string, enum: [use, start, reload, wait, withdraw], description: 'The gateway runs with the route (`use`), has just started with it (`start`), wants to switch to it (`reload`), waits for an operator to accept it (`wait`), or no longer waits (`withdraw`).'}
    RouteAcceptRequest:
      type: object
      additionalProperties: false
      required: [digests]
      properties:
        digests: {type: array, items: {type: string}, description: The digests of the new settings.}
        dry_run: {type: boolean, description: Only counts the keys that the settings would hide.}
    GapStartRequest:
      type: object
      additionalProperties: false
      required: [digests]
      properties:
        digests: {type: array, minItems: 1, items: {type: string}, description: The digests of active routes.}
    GapEndRequest:
      type: object
      additionalProperties: false
      properties:
        digests: {type: array, items: {type: string}, description: The digests of the routes whose gaps end.}
        all: {type: boolean, description: 'Ends all gaps, including that of the whole cluster.'}
    TokenCreateRequest:
      type: object
      additionalProperties: false
      required: [name, roles]
      properties:
        name: {type: string, description: 'The name of the token, as the audit log shows it.'}
        roles: {type: array, items: {type: string, enum: [client, gateway, operator, admin, backup, support, metrics]}, description: 'The roles of the token: `client`, `gateway`, `operator`, `admin`, `backup`, `support`, or `metrics`.'}
        tenant: {type: string, description: Required for the `client` role. It limits the `support` role to one tenant.}
        default_tenant: {type: string, description: 'The tenant of calls that name none, for the `gateway`, `operator`, and `backup` roles.'}
        private: {type: boolean, description: 'Creates the private service in the full name of the tenant, unless it exists.'}
        expires_in: {type: string, description: "A duration, such as `90d`. By default, the token never expires."}
        token: {type: string, pattern: '^onced_c_[a-z2-7]{52}$', description: 'The secret, if the caller generates it: `onced_c_` and 52 random characters from `a-z2-7`. It makes the call safe to repeat.'}
    TokenRevokeRequest:
      type: object
      additionalProperties: false
      required: [names]
      properties:
        names: {type: array, items: {type: string}, description: The names of the tokens.}
        force: {type: boolean, description: Also revokes the last token with the `admin` role.}
        reason: {type: string, description: 'Why, for the audit log.'}
    TokenConfirmRequest:
      type: object
      additionalProperties: false
      properties:
        names: {type: array, items: {type: string}, description: The names of the tokens.}
        all: {type: boolean, description: Confirms all suspended tokens.}
